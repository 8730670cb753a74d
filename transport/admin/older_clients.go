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

// The CLI edits a limit by reading it, changing it and writing it back. An older CLI silently drops the fields that it
// does not know. This file recognizes such requests, and rejects those that would lose a setting.

// sendsYAMLAsJSON reports whether a request seems to come from the CLI of v0.1.0 or v0.2.0. Those send no version, but
// they use Go's default User-Agent and label a YAML body as JSON.
func sendsYAMLAsJSON(r *http.Request, body []byte) bool {
	return strings.HasPrefix(r.UserAgent(), "Go-http-client/") && r.Header.Get("Content-Type") == "application/json" && !json.Valid(body)
}

// fromOldLimitsSet reports whether a PUT comes from "tokenring limits set" of v0.1.0 or v0.2.0, whose YAML body begins
// with the name or the key.
func fromOldLimitsSet(r *http.Request, body []byte) bool {
	return sendsYAMLAsJSON(r, body) && (bytes.HasPrefix(body, []byte("name: ")) || bytes.HasPrefix(body, []byte("key: ")))
}

// fieldsUnknownToOldCLI returns the names of the fields that are set in e, and that the CLI of v0.1.0 or v0.2.0 does
// not know. The entry may be nil.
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

// wouldDropFields returns an error if a limit or an override has fields that the CLI of v0.1.0 or v0.2.0 does not know.
// That CLI would write the entry back without them, which could remove every customer's plan, or make a temporary block
// permanent.
func wouldDropFields(set *limits.Set, id limits.ID) error {
	return dropError("set", fieldsUnknownToOldCLI(set.Find(set.Locate(id))), "")
}

// wouldDropThresholds returns an error if the CLI of v0.3.0 edits a limit that has notify_at (the usage thresholds of a
// quota). That is the only field which this CLI does not know, and would drop. Later CLIs are recognized by their
// If-Match or If-None-Match header.
func wouldDropThresholds(r *http.Request, set *limits.Set, id limits.ID) error {
	e := set.Find(id)
	fromOldCLI := r.UserAgent() == "tokenring" && rejectPreconditions(r) == nil
	hasThresholds := e != nil && e.Extras.Terms().NotifyAt != ""
	if fromOldCLI && hasThresholds {
		return dropError("set", []string{"notify_at"}, "")
	}
	return nil
}

// applyWouldDropFields returns an error if applying a limits file would remove fields that the CLI of v0.1.0 or v0.2.0
// does not know. That CLI may have exported the file without them.
func applyWouldDropFields(registry *limits.Registry, file []byte, prune bool) error {
	changes, _ := registry.Preview(file, prune) // an error can be ignored, since the caller's Apply then fails with it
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
