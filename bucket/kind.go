package bucket

import (
	"fmt"
	"strings"
	"time"
	"unique"
)

// A kind says how the tokens of a bucket come back, if they do not have a rate. Then a token is one unit. The time
// in the level of a bucket is when the period of its quota ends, or when the last lease of its places runs out.
type kind struct {
	period Period        // of a quota, which is full again when the period ends
	hold   time.Duration // of a concurrent limit: how long a check holds its place at most
}

// rated is the kind of all limits with a rate.
var rated unique.Handle[kind]

// MaxPlaces is the most that a concurrent limit can allow at the same time.
const MaxPlaces = 10_000

// NewQuota returns a limit of so many tokens in each period.
func NewQuota(tokens int64, p Period) (Limit, error) {
	if tokens < 1 || tokens > maxCapacity {
		return Limit{}, fmt.Errorf("%w: a quota has from 1 to %d tokens", ErrLimit, int64(maxCapacity))
	}
	return Limit{burst: tokens, d: 1, kind: unique.Make(kind{period: p})}, nil
}

// NewConcurrent returns a limit of so many checks at the same time. A check ends when its place is given back, or
// after hold.
func NewConcurrent(places int64, hold time.Duration) (Limit, error) {
	switch {
	case places < 1 || places > MaxPlaces:
		return Limit{}, fmt.Errorf("%w: from 1 to %d places can be taken at the same time", ErrLimit, MaxPlaces)
	case hold < minPeriod || hold > maxPeriod:
		return Limit{}, fmt.Errorf("%w: a place is held from %v to 100 years", ErrLimit, minPeriod)
	}
	return Limit{burst: places, d: 1, kind: unique.Make(kind{hold: hold})}, nil
}

// IsQuota reports whether all tokens come back at the end of a period.
func (l Limit) IsQuota() bool { return l.kind != rated && l.kind.Value().hold == 0 }

// Concurrent reports whether the limit counts checks that go on at the same time.
func (l Limit) Concurrent() bool { return l.kind != rated && l.kind.Value().hold > 0 }

// Kind returns the kind of a limit as text, to be stored or sent with the other figures. It is "" for a rate.
func (l Limit) Kind() string {
	switch {
	case l.kind == rated:
		return ""
	case l.Concurrent():
		return "hold " + l.kind.Value().hold.String()
	}
	return "quota " + l.kind.Value().period.String()
}

// LimitOf returns the limit with this Kind, Rate and Burst.
func LimitOf(kind string, tokens int64, per time.Duration, burst int64) (Limit, error) {
	name, rest, _ := strings.Cut(kind, " ")
	switch name {
	case "":
		return NewLimit(tokens, per, burst)
	case "quota":
		p, err := parsePeriod(rest)
		if err != nil {
			return Limit{}, err
		}
		return NewQuota(burst, p)
	case "hold":
		hold, err := time.ParseDuration(rest)
		if err != nil {
			return Limit{}, fmt.Errorf("%w: %w", ErrLimit, err)
		}
		return NewConcurrent(burst, hold)
	}
	return Limit{}, fmt.Errorf("%w: its kind %q is not known here", ErrLimit, name)
}

// Period returns the begin and the end of the period of a quota in which a time lies.
func (l Limit) Period(t time.Time) (begin, end time.Time) {
	s := l.kind.Value().period.at(t.UnixNano())
	return time.Unix(0, s.begin), time.Unix(0, s.end)
}

// turn fills the bucket of a quota if its period is over. The period ends at v.at, in Unix nanoseconds.
func (v *level) turn(l Limit, now moment) {
	p := l.kind.Value().period
	switch left := v.at - now.clock.in(p); {
	case left <= 0:
		v.units = l.capacity()
		v.open(l, now)
	case left > int64(p.length()):
		// The period began by a clock that was wrong. What was used counts in the present one.
		v.open(l, now)
	}
}

// open begins the present period of a quota.
func (v *level) open(l Limit, now moment) {
	present := l.present(now)
	v.at = present.end
	now.clock.Heard(present.begin)
}

// present returns the current period of a quota.
func (l Limit) present(now moment) span {
	p := l.kind.Value().period
	return p.at(now.clock.in(p))
}

// waitsFor returns how many tokens the bucket needs for the next check like this one. After a charge that is one.
func (t *Take) waitsFor() int64 {
	if t.Charge {
		return 1
	}
	return t.Cost
}

// explain fills in the decision for a check that was allowed or denied.
func (v level) explain(l Limit, t *Take, allowed bool, now moment, o *Outcome) {
	cost, d := t.waitsFor(), &o.Decision
	if l.kind == rated {
		v.answer(l, cost, allowed, d)
		return
	}
	left := time.Duration(v.at - now.clock.in(l.kind.Value().period))
	o.Usage = Usage{Used: l.burst - v.units, Period: l.PeriodAt(time.Unix(0, v.at-1))}
	*d = Decision{Allowed: allowed, Burst: l.burst, Remaining: max(v.units, 0), ResetAfter: max(left, 0)}
	switch {
	case allowed:
	case cost > l.burst:
		d.RetryAfter = Never
	default:
		d.RetryAfter = d.ResetAfter
	}
}
