package traffic

import (
	"cmp"
	"context"
	"fmt"
	"math"
	"slices"
	"strings"
	"time"

	"github.com/tokenring/tokenring/transport/internal/survey"
)

// A Suggestion is the response to GET /v1/limits/{name}/suggest.
type Suggestion struct {
	Limit    string           `json:"limit"`
	Kind     Kind             `json:"kind"`
	Enough   bool             `json:"enough"`   // there was enough traffic to propose a rate in at least one of Peaks
	Complete bool             `json:"complete"` // no node's sample is missing; otherwise peaks and denials may be too low
	Missing  []survey.Missing `json:"missing"`
	Peaks    []Peaks          `json:"peaks"` // per second, minute and hour; their candidates are rates
	// Period has the peaks and proposals of a quota or a window, if the sample covers its period.
	Period  *Peaks   `json:"period,omitempty"`
	Note    string   `json:"note,omitempty"`    // why nothing of the limit's kind is proposed
	Caveats []string `json:"caveats,omitempty"` // warnings for the reader, as full sentences
}

// Peaks is the distribution of the keys' peak usage: the most tokens, net of refunds, that a key has requested in any
// interval of the length Per.
type Peaks struct {
	Per    string    `json:"per"`
	From   time.Time `json:"from,omitzero"` // the sample reaches from then until now
	Checks int64     `json:"checks"`
	Keys   int64     `json:"keys"`
	// SampledKeys is how many keys the figures were estimated from. They are all keys if Exact is set.
	SampledKeys int  `json:"sampled_keys"`
	Exact       bool `json:"exact"`

	P50       int64 `json:"p50"`
	P90       int64 `json:"p90"`
	P99       int64 `json:"p99"`
	P999      int64 `json:"p99_9"`
	Max       int64 `json:"max"`
	Histogram []Bin `json:"histogram"`

	Candidates []Candidate `json:"candidates"`
	Note       string      `json:"note,omitempty"` // why Candidates has no proposed limit
}

// A Bin is a histogram bucket: the number of keys whose peak usage is between From and To tokens, inclusive.
type Bin struct {
	From int64 `json:"from"`
	To   int64 `json:"to"`
	Keys int64 `json:"keys"`
}

// No limit is proposed from fewer checks or keys than this, since the percentiles would be unreliable.
const (
	leastChecks = 1000
	leastKeys   = 20
)

const refundCaveat = "The prediction subtracts all refunds, even those of checks that the proposed limit would deny. Once enforced, " +
	"the limit denies the same keys, but may deny more of their requests."

// Suggest analyses the traffic of a limit on all nodes. own is a limit that the caller wants evaluated too, or nil. The
// error is that of ctx.
func (s *Sampler) Suggest(ctx context.Context, limit string, own *Candidate) (Suggestion, error) {
	select {
	case s.analysing <- struct{}{}:
		defer func() { <-s.analysing }()
	case <-ctx.Done():
		return Suggestion{}, ctx.Err()
	}
	form := formOf(s.parameters(limit))
	all := Suggestion{Limit: limit, Kind: form.kind, Missing: []survey.Missing{}}
	var traffic *sample
	var seen [len(units)]int64
	for i := range units {
		if traffic == nil || !traffic.whole { // reuse a sample that has every check: a coarser time resolution would add nothing
			traffic = s.collect(ctx, limit, i)
			all.addDefects(traffic)
		}
		seen[i] = traffic.seen()
		all.addUnit(traffic, i, own)
		if form.hasPeriod() && unitFor(form.length) == i {
			all.addPeriod(traffic, &form)
		}
	}
	if own != nil {
		all.judgeOwn(own, seen[:])
	}
	switch {
	case form.kind == Concurrent:
		all.Note = "since the sample does not show how long slots are held"
	case form.kind == Rate && !all.Enough:
		all.Note = all.Peaks[len(units)-1].Note
	}
	all.Complete = len(all.Missing) == 0
	return all, ctx.Err()
}

// addDefects adds the missing nodes and the caveats of a sample, without duplicates.
func (all *Suggestion) addDefects(s *sample) {
	for _, m := range s.missing {
		if !slices.ContainsFunc(all.Missing, func(known survey.Missing) bool { return known.Node == m.Node }) {
			all.Missing = append(all.Missing, m)
		}
	}
	if s.refunds {
		all.addCaveat(refundCaveat)
	}
	for _, node := range s.older {
		all.addCaveat(olderNodeCaveat(node))
	}
}

func (all *Suggestion) addCaveat(text string) {
	if !slices.Contains(all.Caveats, text) {
		all.Caveats = append(all.Caveats, text)
	}
}

// addUnit adds the keys' peak usage per second, minute or hour (units[unit]), and the rates proposed from it.
func (all *Suggestion) addUnit(s *sample, unit int, own *Candidate) {
	u := &units[unit]
	p := s.peaks(u.name, &windowMeter{length: u.length})
	switch {
	case all.Kind != Rate:
		p.Note = "a rate does not suit this kind of limit"
	case p.Note != "":
	case s.seen() < u.length:
		p.Note = fmt.Sprintf("too little traffic: less than one %s has been sampled", u.name)
	default:
		all.Enough = true
		for _, n := range p.roundNumbers() {
			p.Candidates = append(p.Candidates, rateCandidate(fmt.Sprintf("%d/%s", n, u.symbol), n, float64(u.length), n))
		}
	}
	if own != nil && unitFor(own.fill) == unit && s.checks > 0 {
		p.Candidates = append(p.Candidates, *own)
	}
	s.predict(p.Candidates)
	all.Peaks = append(all.Peaks, p)
}

// addPeriod adds the proposals for a quota or a window, or the reason why there are none.
func (all *Suggestion) addPeriod(s *sample, form *Form) {
	all.Note = tooShort(s.seen(), form.length)
	if all.Note != "" {
		return
	}
	m := form.meter(s)
	p := s.peaks(form.period, m)
	if p.Note == "" {
		p.Candidates, p.Note = form.candidates(p.roundNumbers(), m)
	}
	s.predict(p.Candidates)
	all.Period, all.Note = &p, p.Note
}

// judgeOwn sets Unrated on the limit that the caller has proposed, if the sample is too short to evaluate it. seen has
// the length of the sample at each time resolution, in milliseconds.
func (all *Suggestion) judgeOwn(own *Candidate, seen []int64) {
	unit := unitFor(own.fill)
	if listed := all.Peaks[unit].Candidates; len(listed) > 0 {
		listed[len(listed)-1].Unrated = cmp.Or(tooShort(slices.Max(seen), own.period), tooShort(seen[unit], own.fill))
	}
}

// tooShort explains why a sample of the length seen cannot evaluate a limit that takes the time "needed" to refill, or
// returns "". Both are in milliseconds.
func tooShort(seen, needed int64) string {
	switch {
	case needed > retention:
		return "since it takes more than a day to refill, and the sample covers at most a day"
	case needed > seen:
		return fmt.Sprintf("since it takes %s to refill, and the sample covers only %s", durationText(needed), durationText(seen))
	}
	return ""
}

// durationText writes milliseconds as 1m18s or 24h.
func durationText(ms int64) string {
	text := (time.Duration(ms) * time.Millisecond).String()
	return strings.NewReplacer("h0m0s", "h", "m0s", "m").Replace(text)
}

// peaks returns the distribution of the keys' highest usage under the simulated limit m. It sets Note if there is too
// little traffic to propose limits.
func (s *sample) peaks(per string, m meter) Peaks {
	d := s.distribution(m)
	p := Peaks{
		Per: per, Checks: s.checks, Keys: int64(math.Round(d.keys)), SampledKeys: d.sampled, Exact: s.exact,
		P50: d.percentile(0.5), P90: d.percentile(0.9), P99: d.percentile(0.99), P999: d.percentile(0.999), Candidates: []Candidate{},
	}
	if len(d.steps) > 0 && s.checks > 0 {
		p.From, p.Max = time.UnixMilli(s.from).UTC(), d.steps[len(d.steps)-1].peak
	}
	p.Histogram = d.histogram(p.Max)
	if s.checks < leastChecks || d.sampled < leastKeys {
		p.Note = fmt.Sprintf("too little traffic in the last 24 hours: expected at least %d checks by %d keys, and found %d by %d",
			leastChecks, leastKeys, s.checks, d.sampled)
	}
	return p
}

// roundNumbers returns the capacities to propose: the upper percentiles rounded up, in ascending order.
func (p *Peaks) roundNumbers() []int64 {
	numbers := []int64{p.P90, p.P99, p.P999, p.Max}
	for i := range numbers {
		numbers[i] = roundUp(numbers[i], 10, 15, 20, 30, 40, 50, 60, 80)
	}
	numbers = slices.Compact(numbers)
	if len(numbers) < 3 && roundUp(p.P50, 10, 20, 50) < numbers[0] {
		numbers = slices.Insert(numbers, 0, roundUp(p.P50, 10, 20, 50))
	}
	return numbers
}

// roundUp rounds n up to step/10 times a power of ten. For example, the steps 10, 20, 50 give 1, 2, 5, 10, 20 and so
// on. The steps must ascend from 10.
func roundUp(n int64, steps ...int64) int64 {
	for scale := int64(1); scale < math.MaxInt64/100; scale *= 10 {
		for _, step := range steps {
			if round := step * scale / 10; round >= n {
				return round
			}
		}
	}
	return n
}

// histogram returns bins that end at 1, 2, 5, 10, 20 and so on.
func (d *distribution) histogram(most int64) []Bin {
	bins := []Bin{}
	for from := int64(1); from <= most && from > 0; {
		to := roundUp(from, 10, 20, 50)
		if keys := int64(math.Round(d.above(from-1) - d.above(to))); keys > 0 || len(bins) > 0 {
			bins = append(bins, Bin{from, to, keys})
		}
		from = to + 1
	}
	return bins
}
