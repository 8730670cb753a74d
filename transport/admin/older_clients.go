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

// knownFieldsHeader lists the fields of limits that the sender of an edit knows, separated by commas. The CLI sends it
// since the release after v0.4.0.
const knownFieldsHeader = "X-RateLimit-Known-Fields"

// newerFields returns the names of the fields that the CLI of v0.1.0 or v0.2.0 does not know. It leaves out `then`, which needs `expires`.
func newerFields() []string {
	return fieldsExcept("rate", "burst", "quota", "timezone", "concurrent", "hold", "unlimited", "on_failure", "identify", "shadow", "then")
}

// A sender describes the client that has sent an edit. The zero value stands for one that knows all fields.
type sender struct {
	unknown []string // the fields that it would drop
	isYAML  bool     // it was recognized only by its YAML body, so it may be another Go program
}

// senderOfApply recognizes the sender of a limits file.
func senderOfApply(r *http.Request, body []byte) sender {
	if sendsYAMLAsJSON(r, body) {
		return sender{unknown: newerFields(), isYAML: true}
	}
	return namedSender(r)
}

// senderOfSet recognizes the sender of one limit or override.
func senderOfSet(r *http.Request, body []byte) sender {
	// The YAML body of "tokenring limits set" in v0.1.0 and v0.2.0 begins with the name or the key.
	beginsWithID := bytes.HasPrefix(body, []byte("name: ")) || bytes.HasPrefix(body, []byte("key: "))
	if sendsYAMLAsJSON(r, body) && beginsWithID {
		return sender{unknown: newerFields(), isYAML: true}
	}
	s := namedSender(r)
	if r.UserAgent() == "tokenring" && rejectPreconditions(r) == nil {
		// An edit without If-Match or If-None-Match is from the CLI of v0.3.0, since later ones send one of them.
		s.unknown = append(s.unknown, "notify_at")
	}
	return s
}

// namedSender recognizes the CLI of v0.3.0 or later by its headers.
func namedSender(r *http.Request) sender {
	if list := r.Header.Get(knownFieldsHeader); list != "" {
		return sender{unknown: fieldsExcept(strings.Split(list, ",")...)}
	}
	if r.UserAgent() == "tokenring" {
		return sender{unknown: []string{"max_pause", "colocate_with"}}
	}
	return sender{}
}

func fieldsExcept(known ...string) []string {
	return slices.DeleteFunc(limits.FieldNames(limits.InLimit|limits.InOverride), func(name string) bool { return slices.Contains(known, name) })
}

// drops returns the names of the fields that are set in e, and that the sender does not know. The entry may be nil.
func (s sender) drops(e *limits.Entry) (names []string) {
	if e == nil || len(s.unknown) == 0 {
		return nil
	}
	var shown limits.Spec
	text, _ := json.Marshal(limitOf(e)) // neither call can fail for these types
	_ = json.Unmarshal(text, &shown)
	for f := range limits.Fields(limits.InLimit | limits.InOverride) {
		if f.Of(&shown).Given() && slices.Contains(s.unknown, f.Name) {
			names = append(names, f.Name)
		}
	}
	return names
}

// checkSet returns an error if a limit or an override has fields that the sender does not know. It would write the
// entry back without them, which could remove every customer's plan, or make a temporary block permanent.
func (s sender) checkSet(set *limits.Set, id limits.ID) error {
	if len(s.unknown) == 0 {
		return nil
	}
	return s.dropError("set", s.drops(set.Find(set.Locate(id))), "")
}

// checkApply returns an error if applying a limits file would remove fields that the sender does not know. It may have
// exported the file without them.
func (s sender) checkApply(registry *limits.Registry, file []byte, prune bool) error {
	if len(s.unknown) == 0 {
		return nil
	}
	changes, _ := registry.Preview(file, prune) // an error can be ignored, since the caller's Apply then fails with it
	for _, c := range changes {
		kept := s.drops(c.After)
		lost := slices.DeleteFunc(s.drops(c.Before), func(name string) bool { return slices.Contains(kept, name) })
		if c.After != nil && len(lost) > 0 {
			return s.dropError("apply", lost, fmt.Sprintf(" in limit %q", c.Limit))
		}
	}
	return nil
}

func (s sender) dropError(command string, lost []string, where string) error {
	if len(lost) == 0 {
		return nil
	}
	advice := "upgrade the CLI"
	if s.isYAML {
		advice += ", or send the body as JSON"
	}
	return fmt.Errorf("this version of tokenring limits %s would remove %s%s, so nothing was changed: %s",
		command, strings.Join(lost, ", "), where, advice)
}
