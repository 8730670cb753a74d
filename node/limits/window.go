package limits

import (
	"fmt"
	"time"

	"github.com/tokenring/tokenring/bucket"
	"github.com/tokenring/tokenring/internal/protocol"
)

// WindowsSince is the first version of the peer protocol that knows sliding windows.
const WindowsSince = protocol.Windows

const windowsAllowed = "expected hits per duration such as 5/15m, with 1 to 1000 hits"

// usualDays are the lengths to suggest for units of the calendar.
var usualDays = map[string]string{"month": "30d", "year": "365d"}

// parseWindow parses a sliding window such as 5/15m. It has the spellings of a rate, so a day is 24 hours.
func parseWindow(s string) (bucket.Limit, error) {
	r, err := parseRatio(s, windowsAllowed)
	switch {
	case err != nil:
		return bucket.Limit{}, fmt.Errorf("%s is not a window: %w", quote(s), err)
	case r.count == 0:
		return bucket.Limit{}, fmt.Errorf("%s allows nothing: expected at least 1, or a burst of 0 to deny everything", quote(s))
	case r.count > bucket.MaxHits:
		return bucket.Limit{}, fmt.Errorf("%s has too many hits, since each is stored: expected at most %d, or a rate", quote(s), bucket.MaxHits)
	case r.length == 0:
		return bucket.Limit{}, fmt.Errorf("%s cannot slide, since a %s has no fixed length: expected days, such as %d/%s, or quota: %[3]d/%[2]s",
			quote(s), r.name, r.count, usualDays[r.name])
	}
	return bucket.NewWindow(r.count, r.length)
}

func canonicalWindow(s string) (string, error) {
	l, err := parseWindow(s)
	if err != nil {
		return "", err
	}
	return fmt.Sprint(l.Burst(), "/", longDuration(l.FillTime())), nil
}

// longDuration is shortDuration, but writes several whole days as such: 720h as 30d.
func longDuration(d time.Duration) string {
	const day = 24 * time.Hour
	if d > day && d%day == 0 {
		return fmt.Sprintf("%dd", d/day)
	}
	return shortDuration(d)
}

// sharesLengthOf returns an error if a plan is a window with another length than its limit. Callers can name another plan
// in each check, and one check with the shorter length would erase hits that the longer one counts.
func (t *Terms) sharesLengthOf(of *Terms) *fieldError {
	if t.Window == "" {
		return nil
	}
	own, _ := t.limit(of)
	if base, _ := of.limit(of); own.FillTime() == base.FillTime() {
		return nil
	}
	return &fieldError{"window", fmt.Errorf("%s has another length than the limit's %s: expected the same, "+
		"since a key keeps its hits when its plan changes", quote(t.Window), quote(of.Window))}
}
