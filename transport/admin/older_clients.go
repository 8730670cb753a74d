package admin

import (
	"bytes"
	"encoding/json"
	"fmt"
	"net/http"
	"slices"
	"strings"

	"github.com/tokenring/tokenring/node/limits"
)

// sendsYAMLAsJSON reports whether a request has the marks of the CLI of 7878725 or e8f5857. These send no version, but
// they label YAML as JSON.
func sendsYAMLAsJSON(r *http.Request, body []byte) bool {
	return strings.HasPrefix(r.UserAgent(), "Go-http-client/") && r.Header.Get("Content-Type") == "application/json" && !json.Valid(body)
}

// fromOldLimitsSet reports whether a PUT comes from a released tokenring limits set, which begins with the name or the key.
func fromOldLimitsSet(r *http.Request, body []byte) bool {
	return sendsYAMLAsJSON(r, body) && (bytes.HasPrefix(body, []byte("name: ")) || bytes.HasPrefix(body, []byte("key: ")))
}

// fieldsUnknownToOldCLI returns the names of the fields of an entry that a released CLI does not know. The entry may be nil.
func fieldsUnknownToOldCLI(e *limits.Entry) (names []string) {
	if e == nil {
		return nil
	}
	extra := e.Extras.Terms()
	for _, f := range []struct {
		name string
		has  bool
	}{
		{"window", e.Window != ""}, {"secret", e.Secret}, {"max_wait", extra.MaxWait != ""}, {"lockout", extra.Lockout != ""},
		{"plans", extra.Plans != ""}, {"plan_from", extra.PlanFrom != ""}, {"plan", extra.Plan != ""},
		{"anchor_day", extra.AnchorDay != 0}, {"keep_usage", extra.KeepUsage != ""}, {"expires", extra.Expires != ""},
		{"notify_at", extra.NotifyAt != ""},
	} {
		if f.has {
			names = append(names, f.name)
		}
	}
	return names
}

// wouldDropFields returns an error if a limit or an override has fields that a released CLI does not know. It reads the
// entry and writes it back without them, which would take away every customer's plan, or make a ban permanent.
func wouldDropFields(set *limits.Set, id limits.ID) error {
	return dropError("set", fieldsUnknownToOldCLI(set.Find(set.Locate(id))), "")
}

// wouldDropThresholds is wouldDropFields for the CLI of 56d3547, which knows all other fields. Later ones send a precondition.
func wouldDropThresholds(r *http.Request, set *limits.Set, id limits.ID) error {
	e := set.Find(id)
	fromOldCLI := r.UserAgent() == "tokenring" && rejectPreconditions(r) == nil
	hasThresholds := e != nil && e.Extras.Terms().NotifyAt != ""
	if fromOldCLI && hasThresholds {
		return dropError("set", []string{"notify_at"}, "")
	}
	return nil
}

// applyWouldDropFields is wouldDropFields for a limits file, which a released CLI may have exported without these fields.
func applyWouldDropFields(registry *limits.Registry, file []byte, prune bool) error {
	changes, _ := registry.Preview(file, prune) // Apply returns the same error
	for _, c := range changes {
		kept := fieldsUnknownToOldCLI(c.After)
		lost := slices.DeleteFunc(fieldsUnknownToOldCLI(c.Before), func(name string) bool { return slices.Contains(kept, name) })
		if c.After != nil && len(lost) > 0 {
			return dropError("apply", lost, fmt.Sprintf(" in limit %q", c.Limit))
		}
	}
	return nil
}

func dropError(command string, lost []string, where string) error {
	if len(lost) == 0 {
		return nil
	}
	return fmt.Errorf("this version of tokenring limits %s would remove %s%s, so nothing was changed: upgrade the CLI, or send the body as JSON",
		command, strings.Join(lost, ", "), where)
}
