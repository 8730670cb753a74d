package traffic

import (
	"cmp"
	"context"
	"iter"
	"math"
	"slices"
	"time"

	"github.com/tokenring/tokenring/transport/internal/survey"
)

// This file merges the samples of all nodes for one limit and unit, and finds out what is missing. Times are Unix milliseconds.

// A span is a cell (the aggregated checks of one key in one time slot) with absolute times.
type span struct {
	first  int64
	id     uint32
	length uint32
	checks uint32
	tokens float32
	level  uint8
	need   uint8
	does   operation
}

// A sample has the sampled checks of all nodes for one limit and time resolution.
type sample struct {
	spans   []span // grouped by key
	slot    int64  // length of a time slot
	from    int64  // start of the first slot with checks
	watched int64  // start of the time that the sample covers; never later than from
	until   int64
	checks  int64 // the number of checks that request tokens, whether sampled or not
	refunds bool  // the sample contains refunds
	exact   bool  // no key was left out
	whole   bool  // exact, and no earlier checks were dropped
	missing []survey.Missing
	older   []string // the ids of the nodes whose release is too old to sample refunds
}

// collect fetches and merges all nodes' samples of a limit, at the time resolution units[unit].
func (s *Sampler) collect(ctx context.Context, limit string, unit int) *sample {
	s.mu.Lock()
	cells := int(s.history.budget/cellBytes) / len(s.cluster.Members())
	s.mu.Unlock()
	result := s.topic.Ask(ctx, request{Limit: limit, Unit: unit, Cells: cells, Operations: true})
	all := &sample{slot: units[unit].slot, until: time.Now().UnixMilli(), exact: true, missing: result.Missing}
	var slots []wireSlot
	var begins int64 // no node has evicted checks after this time
	for _, node := range result.Replies {
		slots = append(slots, node.Reply.Slots...)
		begins = max(begins, node.Reply.Begins)
		if !node.Reply.Operations {
			all.older = append(all.older, node.Node)
		}
	}
	from := afterDepartures(result.Departed, slots, max(begins, all.until-retention))
	all.merge(slots, from)
	hadEarlier := begins > 0 || slices.ContainsFunc(slots, func(w wireSlot) bool { return w.Start < from })
	all.watched = cmp.Or(all.from, all.until)
	if hadEarlier {
		all.watched = from
	}
	all.whole = all.exact && !hadEarlier
	all.addDepartures(result.Departed, from)
	return all
}

// afterDepartures returns the start time for a sample, no earlier than from. The checks of a departed node are lost, so only the
// time after its departure is complete. The sample starts there if that discards at most a tenth of the checks.
func afterDepartures(departed []survey.Departure, slots []wireSlot, from int64) int64 {
	checksAfter := func(at int64) (checks int64) {
		for i := range slots {
			if slots[i].Start >= at {
				checks += slots[i].Checks
			}
		}
		return checks
	}
	all := checksAfter(from)
	for _, d := range slices.Backward(departed) {
		at := d.At.UnixMilli()
		losesLittle := all > 0 && checksAfter(at) >= all-all/10
		if at > from && losesLittle {
			return at
		}
	}
	return from
}

// addDepartures lists the nodes that have left since a time as missing, the latest first.
func (s *sample) addDepartures(departed []survey.Departure, from int64) {
	for _, d := range slices.Backward(departed) {
		if d.At.UnixMilli() > from {
			why := "it left or restarted at " + d.At.UTC().Format(time.RFC3339) + ", and the checks that it had until then are lost"
			s.missing = append(s.missing, survey.Missing{Node: d.Node, Why: why})
		}
	}
}

// seen returns how many milliseconds the sample covers, rounded up to seconds.
func (s *sample) seen() int64 { return max(s.until-s.watched+999, 1000) / 1000 * 1000 }

// merge fills the sample from the slots of all nodes, ignoring checks before from.
func (s *sample) merge(slots []wireSlot, from int64) {
	size := 0
	for i := range slots {
		size += len(slots[i].Cells) / cellBytes
	}
	s.spans = make([]span, 0, size)
	for i := range slots {
		if w := &slots[i]; w.Start+w.Width > from {
			s.add(w, from)
		}
	}
	slices.SortFunc(s.spans, func(a, b span) int {
		return cmp.Or(cmp.Compare(a.id, b.id), cmp.Compare(a.level, b.level))
	})
}

// add adds the checks of a slot, ignoring those before from. It assumes that the checks of a cell are evenly spaced.
func (s *sample) add(w *wireSlot, from int64) {
	var sampled, kept float64 // the slot's sampled checks without refunds: all of them, and those not before from
	for _, c := range w.cells() {
		first, last := w.Start+int64(c.First)*w.Width/255, w.Start+int64(max(c.Last, c.First))*w.Width/255
		checks, does := float64(c.Checks), c.Tag.operation()
		if does != refund {
			sampled += checks
		}
		if last < from {
			continue
		}
		if first < from {
			checks, first = math.Ceil(checks*float64(last-from+1)/float64(last-first+1)), from
		}
		if does == refund {
			s.refunds = true
		} else {
			kept += checks
		}
		s.spans = append(s.spans, span{
			first: first, length: uint32(last - first), id: c.ID, level: c.Level, does: does,
			checks: uint32(checks), tokens: c.Tokens * float32(checks/float64(c.Checks)), need: w.Threshold - min(c.Tag.rank(), w.Threshold),
		})
	}
	checks, start := w.Checks, max(w.Start, from)
	if w.Start < from {
		checks = int64(float64(checks) * kept / max(sampled, 1))
	}
	s.exact = s.exact && w.Threshold == 0
	if checks > 0 {
		s.from = min(cmp.Or(s.from, start), start)
		s.checks = s.checks + checks
		s.exact = s.exact && w.Start >= from
	}
}

// keys yields the sampled checks, one key at a time.
func (s *sample) keys() iter.Seq[[]span] {
	return func(yield func([]span) bool) {
		for rest := s.spans; len(rest) > 0; {
			n := 1
			for n < len(rest) && rest[n].id == rest[0].id && rest[n].level == rest[0].level {
				n++
			}
			if !yield(rest[:n]) {
				return
			}
			rest = rest[n:]
		}
	}
}
