package traffic

import (
	"fmt"
	"math"
	"strings"
	"time"

	"github.com/tokenring/tokenring/bucket"
)

// This file describes the candidate limits against which sampled traffic is replayed. Times are milliseconds.

// A Kind is the algorithm of a limit, named after the field that selects it in the limits file.
type Kind string

// The kinds of limits.
const (
	Rate       Kind = "rate"
	Quota      Kind = "quota"
	Window     Kind = "window"
	Concurrent Kind = "concurrent"
)

// A Form is the part of a limit that suggestions do not change: its kind, and the period of a quota or the length of a window.
type Form struct {
	kind   Kind
	period string // such as day or 15m
	length int64
	begin  int64 // start of a quota's current period, in Unix milliseconds
}

// formOf returns the kind and period of a limit. The zero Limit, which means unlimited, counts as a rate.
func formOf(l bucket.Limit) Form {
	switch {
	case l.Concurrent():
		return Form{kind: Concurrent}
	case l.IsWindow():
		length := l.FillTime().Milliseconds()
		return Form{kind: Window, period: periodText(length), length: max(length, 1)}
	case l.IsQuota():
		return quotaForm(l)
	}
	return Form{kind: Rate}
}

func quotaForm(l bucket.Limit) Form {
	begin, end := l.Period(time.Now())
	f := Form{kind: Quota, length: end.Sub(begin).Milliseconds(), begin: begin.UnixMilli()}
	f.period = periodText(f.length)
	if strings.HasPrefix(l.Kind(), "quota day ") {
		f.period, f.length = "day", (24 * time.Hour).Milliseconds() // even when daylight saving time changes today
	}
	return f
}

// periodText formats a length in milliseconds as "second", "minute" or "hour", or else as a duration such as 15m.
func periodText(length int64) string {
	for _, u := range units {
		if u.length == length {
			return u.name
		}
	}
	return durationText(length)
}

func (f *Form) hasPeriod() bool { return f.kind == Quota || f.kind == Window }

// meter returns the meter that simulates a quota or a window. The sample must be at least one period long.
func (f *Form) meter(s *sample) meter {
	if f.kind == Window {
		return &windowMeter{length: f.length}
	}
	if hasWholePeriod := f.begin-f.length >= s.watched; hasWholePeriod {
		return &quotaMeter{origin: f.begin % f.length, length: f.length}
	}
	// The sample covers no quota period from start to end, and partial periods would understate usage. So simulate a
	// period that ends when the sample does.
	return &quotaMeter{origin: (s.until + 1) % f.length, length: f.length}
}

// candidates returns a quota or window for each capacity in numbers, or the reason why there are none.
func (f *Form) candidates(numbers []int64, m meter) (all []Candidate, note string) {
	for _, n := range numbers {
		c, text := Candidate{meter: m, capacity: n}, fmt.Sprintf("%d/%s", n, f.period)
		switch {
		case f.kind == Quota:
			c.Quota = text
		case n <= bucket.MaxHits:
			c.Window = text
		default:
			continue
		}
		all = append(all, c)
	}
	if all == nil {
		return []Candidate{}, fmt.Sprintf("since many keys need more than the %d hits that a window can have: use a rate or a quota", bucket.MaxHits)
	}
	return all, ""
}

// A Candidate is a proposed rate, quota or window, with the fractions of keys and requests that it would have denied.
type Candidate struct {
	Rate           string  `json:"rate,omitempty"`
	Burst          int64   `json:"burst,omitempty"`
	Quota          string  `json:"quota,omitempty"`
	Window         string  `json:"window,omitempty"`
	KeysDenied     float64 `json:"keys_denied"` // the fraction of keys that would be denied at least once
	RequestsDenied float64 `json:"requests_denied"`
	Own            bool    `json:"own,omitempty"` // the caller has proposed this candidate
	// Unrated says why the sample is too short to evaluate the caller's candidate. The fractions then describe only the sampled time.
	Unrated string `json:"unrated,omitempty"`

	meter        meter
	capacity     int64 // tokens
	period, fill int64 // for a rate: its period, and the time to refill its burst, in milliseconds
}

// NewCandidate returns a candidate that the caller has proposed: a bucket that refills by tokens every per. rate is its display text.
func NewCandidate(rate string, tokens int64, per time.Duration, burst int64) *Candidate {
	c := rateCandidate(rate, tokens, float64(per)/float64(time.Millisecond), burst)
	c.Own = true
	return &c
}

func rateCandidate(rate string, tokens int64, period float64, burst int64) Candidate {
	fill := min(float64(burst)*period/float64(tokens), math.MaxInt64/2)
	return Candidate{
		Rate: rate, Burst: burst, capacity: burst, period: int64(period), fill: int64(fill),
		meter: &rateMeter{perMS: float64(tokens) / period, burst: float64(burst)},
	}
}

// unitFor returns the index in units of the resolution that best suits a limit which refills in fill milliseconds.
func unitFor(fill int64) int {
	at := 0
	for at+1 < len(units) && fill >= units[at+1].length/2 {
		at++
	}
	return at
}
