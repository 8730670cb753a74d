package traffic

import (
	"cmp"
	"slices"
	"time"
)

// This file stores the sample of one node. Each limit has one time series (tier) per unit, since a peak per second
// needs exact times and a peak per hour needs many hours. A tier keeps a day if memory allows. Otherwise it first drops
// its oldest time slots, down to unit.leastSpan, and then samples fewer keys by raising its threshold.

// A unit is a length of time over which the peak usage of keys is measured: a second, a minute or an hour. Its times are
// in milliseconds.
type unit struct {
	name, symbol string
	length       int64
	slot         int64 // length of a time slot, within which the checks of a key are aggregated
	leastSpan    int64
}

var units = [...]unit{
	{"second", "s", 1000, 1000, (6 * time.Minute).Milliseconds()},
	{"minute", "m", 60_000, 10_000, time.Hour.Milliseconds()},
	{"hour", "h", 3_600_000, 600_000, retention},
}

const (
	retention = 24 * 3_600_000 // milliseconds
	cellBytes = 16
	slotBytes = 96
	// When memory is short, fewer keys are sampled until time slots average leastCells entries. After that, the oldest
	// slots are dropped instead: with hundreds of busy limits, a shorter history is more useful than a thinner sample.
	leastCells = 32
)

// An operation is what a sampled check does: take tokens if available, charge them unconditionally, or refund them.
type operation uint8

const (
	take operation = iota
	charge
	refund
)

// A tag packs a check's operation (high bits) and rank (low five bits), which is about log2 of its key's recent check
// count. The operation take is 0, which keeps tags compatible with v0.4.0, where they are only the rank.
type tag uint8

func tagOf(does operation, rank uint8) tag { return tag(does)<<5 | tag(rank) }

func (t tag) operation() operation { return operation(t >> 5) }
func (t tag) rank() uint8          { return uint8(t & 31) }

// A cell aggregates the checks with the same key and tag in one time slot. Its fields are exported for encoding/binary.
type cell struct {
	ID          uint32 // high half of the key's hash; together with Level, it identifies the key
	Checks      uint32
	Tokens      float32
	First, Last uint8 // the times of the first and last check, in 255ths of the time slot
	Level       uint8
	Tag         tag
}

// height returns the highest sampling threshold at which the cell is kept.
func (c *cell) height() uint8 { return c.Level + c.Tag.rank() }

// order returns a sort key of orderBits bits, which is equal for cells with the same key and tag. It omits the tag's low
// bit, which is always 0.
func (c *cell) order() uint64 { return uint64(c.ID)<<12 | uint64(c.Level)<<6 | uint64(c.Tag>>1) }

const orderBits = 44

type slot struct {
	start, width int64
	checks       int64 // the number of checks that request tokens, whether sampled or not
	threshold    uint8
	cells        []cell
	compacted    int // how many cells the last compaction has left
}

func (s *slot) bytes() int64 { return slotBytes + cellBytes*int64(cap(s.cells)) }

// compact drops the slot's cells (aggregates of checks) that are below its sampling threshold, merges those with the same
// key and tag, and frees spare memory.
func (s *slot) compact() {
	unsorted := len(s.cells) > s.compacted
	all := slices.DeleteFunc(s.cells, func(c cell) bool { return c.height() < s.threshold })
	if unsorted {
		all = sortCells(all)
	}
	merged := all[:0]
	for _, c := range all {
		if n := len(merged); n > 0 && merged[n-1].order() == c.order() {
			m := &merged[n-1]
			m.Checks = m.Checks + c.Checks
			m.Tokens = m.Tokens + c.Tokens
			m.First = min(m.First, c.First)
			m.Last = max(m.Last, c.Last)
		} else {
			merged = append(merged, c)
		}
	}
	s.cells, s.compacted = slices.Clone(merged), len(merged)
}

// sortCells sorts by cell.order. Long slices get a radix sort, since comparisons would take most of the CPU time of Sampler.flush.
func sortCells(all []cell) []cell {
	if len(all) < 256 {
		slices.SortFunc(all, func(a, b cell) int { return cmp.Compare(a.order(), b.order()) })
		return all
	}
	const digit = 11 // bits per pass of the radix sort
	other := make([]cell, len(all))
	for shift := 0; shift < orderBits; shift += digit {
		var next [1<<digit + 1]int32
		for i := range all {
			next[all[i].order()>>shift&(1<<digit-1)+1]++
		}
		for i := 1; i < len(next); i++ {
			next[i] += next[i-1]
		}
		for i := range all {
			at := &next[all[i].order()>>shift&(1<<digit-1)]
			other[*at] = all[i]
			*at++
		}
		all, other = other, all
	}
	return all
}

type tier struct {
	slots     []*slot // the oldest first
	bytes     int64
	threshold uint8 // sampling threshold for new slots
	begins    int64 // the end of the last slot that was evicted
}

type tiers [len(units)]tier

// A batch has the checks of one limit in about a second.
type batch struct {
	first, last int64
	checks      int64
	threshold   uint8
	cells       []batchCell
}

type batchCell struct {
	hash        uint64
	first, last int64
	checks      uint32
	tokens      float32
	tag         tag
}

// A history has this node's samples of all limits. It is not safe for concurrent use.
type history struct {
	limits map[string]*tiers
	budget int64
	share  int64 // the memory limit, in bytes, for the sample of one limit at one time resolution
}

func (h *history) setBudget(bytes int64) {
	h.budget, h.share = bytes, bytes/int64(len(units))
	h.fit()
}

func (h *history) lowestThreshold(limit string) uint8 {
	if all := h.limits[limit]; all != nil {
		return min(all[0].threshold, all[1].threshold, all[2].threshold)
	}
	return 0
}

func (h *history) add(name string, b *batch) {
	if h.limits[name] == nil {
		h.limits[name] = new(tiers)
	}
	for i := range units {
		h.limits[name][i].add(&units[i], b, h.share)
	}
}

func (t *tier) add(u *unit, b *batch, share int64) {
	if n := len(t.slots); n == 0 || b.last > t.slots[n-1].start+t.slots[n-1].width {
		t.closeSlot(u, b.first, share)
		t.slots = append(t.slots, &slot{start: b.first, width: max(u.slot, b.last-b.first), threshold: t.threshold})
		t.bytes += slotBytes
	}
	s := t.slots[len(t.slots)-1]
	before, raised := s.bytes(), b.threshold > s.threshold
	s.checks, s.threshold = s.checks+b.checks, max(s.threshold, b.threshold)
	scale := 255 / float64(s.width)
	part := func(at int64) uint8 { return uint8(float64(max(at-s.start, 0))*scale + 0.5) }
	for i := range b.cells {
		c := &b.cells[i]
		if level := levelOf(c.hash); level+c.tag.rank() >= s.threshold {
			s.cells = append(s.cells, cell{uint32(c.hash >> 32), c.checks, c.tokens, part(c.first), part(c.last), level, c.tag})
		}
	}
	if raised || len(s.cells) > 2*s.compacted+1024 {
		s.compact()
	}
	t.bytes += s.bytes() - before
}

// closeSlot compacts the newest time slot. If traffic has dropped, it lowers the sampling threshold, so that more keys are sampled.
func (t *tier) closeSlot(u *unit, now, share int64) {
	if len(t.slots) == 0 {
		t.threshold = 0
		return
	}
	s := t.slots[len(t.slots)-1]
	t.compact(s)
	steps := max(now-s.start-s.width, 0) / u.slot // the threshold drops by one for each time slot without checks
	if len(s.cells) < leastCells/2 || 3*cellBytes*int64(len(s.cells))*(u.leastSpan/u.slot) < share {
		steps++
	}
	t.threshold -= uint8(min(steps, int64(t.threshold)))
}

func (t *tier) compact(s *slot) {
	before := s.bytes()
	s.compact()
	t.bytes += s.bytes() - before
}

// fit shrinks the largest samples (one per limit and time resolution) until the history is within its memory budget.
func (h *history) fit() {
	for {
		var total int64
		for _, all := range h.limits {
			for i := range all {
				if t := &all[i]; t.bytes > h.share {
					t.shrink(&units[i], h.share*7/8)
				}
				total += all[i].bytes
			}
		}
		if total <= h.budget {
			if total < h.budget*3/4 {
				h.share = min(h.share*9/8+slotBytes, h.budget/int64(len(units)))
			}
			return
		}
		h.share = h.share * 7 / 8
	}
}

func (t *tier) shrink(u *unit, to int64) {
	for t.compact(t.slots[len(t.slots)-1]); t.bytes > to; {
		newest := t.slots[len(t.slots)-1]
		if newest.start-t.slots[0].start > u.leastSpan || t.bytes <= (slotBytes+leastCells*cellBytes)*int64(len(t.slots)) {
			t.dropOldest()
			continue
		}
		t.threshold++
		for _, s := range t.slots {
			if s.threshold < t.threshold {
				s.threshold = t.threshold
				t.compact(s)
			}
		}
	}
}

func (t *tier) dropOldest() {
	s := t.slots[0]
	t.slots[0] = nil
	t.slots = t.slots[1:]
	t.bytes = t.bytes - s.bytes()
	t.begins = s.start + s.width
}

func (h *history) expire(now int64) {
	for name, all := range h.limits {
		for i := range all {
			for t := &all[i]; len(t.slots) > 0 && t.slots[0].start+t.slots[0].width < now-retention; {
				t.dropOldest()
			}
		}
		if !slices.ContainsFunc(all[:], func(t tier) bool { return len(t.slots) > 0 }) {
			delete(h.limits, name)
		}
	}
}
