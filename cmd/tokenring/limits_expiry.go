package main

import (
	"fmt"
	"regexp"
	"slices"
	"time"

	"github.com/tokenring/tokenring/input"
	"github.com/tokenring/tokenring/transport/admin"
)

// never is the value of --expires that removes the field.
const never = "never"

var beginsWithYear = regexp.MustCompile(`^\d{4}-`)

// resolveExpiry turns a duration in --expires into a time, since nodes store only times. The node validates dates and
// times.
func (e *edit) resolveExpiry(now time.Time) error {
	typed := e.values.Expires
	d, err := input.Duration(*typed)
	switch {
	case !e.flags.Changed("expires") || *typed == never || beginsWithYear.MatchString(*typed):
		return nil
	case err != nil || d <= 0:
		return fmt.Errorf("--expires: %q is not a time in the future: expected a duration such as 24h or 7d, a date such as 2027-03-01, "+
			"an RFC 3339 time, or never", *typed)
	}
	// Nodes store whole seconds. Rounding up keeps a short duration in the future.
	*typed = now.Add(d).Add(time.Second - 1).UTC().Format(time.RFC3339)
	return nil
}

// inherited returns what an edit keeps of an override. An expired one has no effect, so a new edit must not revive its
// ban or boost, unless that is all the edit asks for.
func (e *edit) inherited(old *admin.Terms) admin.Terms {
	if old.Expired && !slices.Equal(e.changes(), []string{"expires"}) {
		return admin.Terms{}
	}
	return *old
}

// expiryWarning returns what the operator may not expect about the expiry of an edited override, or "".
func (e *edit) expiryWarning(old, now *admin.Override) string {
	switch changes := e.changes(); {
	case now.Expires == "":
	case !slices.Contains(changes, "expires"):
		return "the override still expires at " + now.Expires + ": --expires never makes it permanent"
	case old.Origin != "" && old.Expires == "" && len(changes) > 1:
		return fmt.Sprintf("the whole override ends at %s, and the earlier one (%s) does not come back", now.Expires, describeOverride(old))
	}
	return ""
}

func countExpired(overrides []admin.Override) (n int) {
	for i := range overrides {
		if overrides[i].Expired {
			n++
		}
	}
	return n
}
