package traffic

import (
	"fmt"
	"math"
	"strings"
	"time"

	"github.com/tokenring/tokenring/bucket"
)

// This file describes the limits that are tried. Times are milliseconds.

// A Kind is the field that selects the kind of a limit.
type Kind string

// The kinds of limits.
const (
	Rate       Kind = "rate"
	Quota      Kind = "quota"
	Window     Kind = "window"
	Concurrent Kind = "concurrent"
)

// A Form is what proposals keep of a limit: its kind, and the period of a quota or the length of a window.
type Form struct {
	kind   Kind
	period string // such as day or 15m
	length int64
	begin  int64 // of the present period of a quota, since 1970
}

// formOf returns the form of a limit. The zero limit, which an unlimited one has, gets rates.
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
		f.period, f.length = "day", (24 * time.Hour).Milliseconds() // also if clocks change today
	}
	return f
}

// periodText returns the name of a unit, or else a duration.
func periodText(length int64) string {
	for _, u := range units {
		if u.length == length {
			return u.name
		}
	}
	return durationText(length)
}

func (f *Form) hasPeriod() bool { return f.kind == Quota || f.kind == Window }

// meter returns that of a quota or a window, for a sample that is at least as long as its period.
func (f *Form) meter(s *sample) meter {
	if f.kind == Window {
		return &windowMeter{length: f.length}
	}
	if hasWholePeriod := f.begin-f.length >= s.watched; hasWholePeriod {
		return &quotaMeter{origin: f.begin % f.length, length: f.length}
	}
	// The end of one period and the start of the next would each show too little, so a period is taken to end with the sample.
	return &quotaMeter{origin: (s.until + 1) % f.length, length: f.length}
}

// candidates returns quotas or windows with these numbers, or the reason why there are none.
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

// A Candidate is a rate with a burst, a quota or a window, and the shares from 0 to 1 that it would have denied.
type Candidate struct {
	Rate           string  `json:"rate,omitempty"`
	Burst          int64   `json:"burst,omitempty"`
	Quota          string  `json:"quota,omitempty"`
	Window         string  `json:"window,omitempty"`
	KeysDenied     float64 `json:"keys_denied"` // at least once
	RequestsDenied float64 `json:"requests_denied"`
	Own            bool    `json:"own,omitempty"` // the caller has named it
	// Unrated says why the shares of the caller's candidate are no prediction. They are then only what it has denied so far.
	Unrated string `json:"unrated,omitempty"`

	meter        meter
	capacity     int64 // tokens
	period, fill int64 // of a rate: the one in its text, and how long its burst takes to refill
}

// NewCandidate returns the caller's candidate, which gains so many tokens in each period. The rate is its text.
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

// unitFor returns the index of the unit whose sample best suits a limit that takes so long to refill.
func unitFor(fill int64) int {
	at := 0
	for at+1 < len(units) && fill >= units[at+1].length/2 {
		at++
	}
	return at
}
