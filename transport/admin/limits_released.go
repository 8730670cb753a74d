package admin

import (
	"bytes"
	"fmt"
	"net/http"
	"strings"

	"github.com/tokenring/tokenring/node/limits"
)

// fromReleasedCLI reports whether a PUT comes from tokenring limits set of 7878725 or e8f5857. These send no version, but
// they label YAML as JSON, and begin it with the name or the key.
func fromReleasedCLI(r *http.Request, body []byte) bool {
	return strings.HasPrefix(r.UserAgent(), "Go-http-client/") && r.Header.Get("Content-Type") == "application/json" &&
		(bytes.HasPrefix(body, []byte("name: ")) || bytes.HasPrefix(body, []byte("key: ")))
}

// wouldDropFields returns an error if a limit or an override has fields that a released CLI does not know. It reads the
// entry and writes it back without them, which would take away every customer's plan, or make a ban permanent.
func wouldDropFields(set *limits.Set, id limits.ID) error {
	e := set.Find(set.Locate(id))
	if e == nil {
		return nil
	}
	extra := e.Extras.Terms()
	var lost []string
	for _, f := range []struct {
		name string
		has  bool
	}{
		{"secret", e.Secret}, {"plans", extra.Plans != ""}, {"plan_from", extra.PlanFrom != ""}, {"plan", extra.Plan != ""},
		{"anchor_day", extra.AnchorDay != 0}, {"keep_usage", extra.KeepUsage != ""}, {"expires", extra.Expires != ""},
	} {
		if f.has {
			lost = append(lost, f.name)
		}
	}
	if lost == nil {
		return nil
	}
	return fmt.Errorf("this version of tokenring limits set would remove %s, so nothing was changed: upgrade the CLI, or send the body as JSON",
		strings.Join(lost, ", "))
}
