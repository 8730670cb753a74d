package main

import (
	"fmt"
	"regexp"
	"slices"
	"time"

	"github.com/tokenring/tokenring/node/limits"
	"github.com/tokenring/tokenring/transport/admin"
)

// never is the value of --expires that removes the field.
const never = "never"

// hasDate matches a text with a year. If such a text is invalid, it is reported as a bad time and not as a bad duration.
var hasDate = regexp.MustCompile(`\d{4}-|\pL \d{4}\b|\d \d{4} \d`)

// resolveExpiry turns a duration in --expires into a time, since nodes store only times. The node validates dates and
// times.
func (e *edit) resolveExpiry(now time.Time) error {
	typed := e.values.Expires
	d, err := limits.ParseLifetime(*typed)
	isDate := err != nil && hasDate.MatchString(*typed)
	switch {
	case !e.flags.Changed("expires") || *typed == never || isDate:
		return nil
	case err != nil:
		return fmt.Errorf("--expires: %q is neither a positive duration nor a time: expected a duration such as 24h or 7d, "+
			"a date such as 2027-03-01, a time such as 2027-03-01T18:00Z, or never", *typed)
	}
	// Rounding up to whole seconds keeps a short duration in the future.
	*typed = now.Add(d).Add(time.Second - 1).UTC().Format(time.RFC3339)
	return nil
}

// inherited returns the settings from which an edit of an override starts. If the override has expired, these are the settings
// that replaced it, so that the edit does not revive the expired ones. An edit of only --expires does revive them.
func (e *edit) inherited(old *admin.Terms) admin.Terms {
	if !old.Expired || slices.Equal(e.changes(), []string{"expires"}) {
		return *old
	}
	return following(old)
}

// following returns the terms that apply after a temporary override expires. They are empty if there are none.
func following(t *admin.Terms) admin.Terms {
	if t.Then == nil {
		return admin.Terms{}
	}
	then := termsOf(t.Then.Plan)
	then.Plan, then.AnchorDay = t.Then.Name, t.Then.AnchorDay
	return then
}

// expiryWarning returns what the operator may not expect about the expiry of an edited override, or "".
func (e *edit) expiryWarning(now *admin.Override) string {
	switch changes := e.changes(); {
	case now.Expires == "":
		return ""
	case slices.Contains(changes, "expires"):
		asked, _ := limits.ParseExpires(*e.values.Expires) // the node has validated both times
		if at, _ := limits.ParseExpires(now.Expires); at.After(asked) {
			return "the key has the same override until " + now.Expires + ", which stays: to shorten it, give --expires without other fields"
		}
		return ""
	case e.flags.Changed("plan") && now.Plan != *e.values.Plan:
		return "the plan applies when the temporary override ends at " + now.Expires + ": limits rm --temporary ends it now"
	case !slices.ContainsFunc(changes, func(name string) bool { return name != "plan" && name != "anchor_day" }):
		return ""
	}
	return "the override still expires at " + now.Expires + ": --expires never makes it permanent"
}

// countExpired counts the overrides that no longer have any effect.
func countExpired(overrides []admin.Override) (n int) {
	for i := range overrides {
		if overrides[i].Expired && overrides[i].Then == nil {
			n++
		}
	}
	return n
}
