package traffic

import (
	"encoding/binary"
	"time"
)

// This file sends a node's sample, for one limit and time resolution, to the node that analyses it.

type request struct {
	Limit string `json:"limit"`
	Unit  int    `json:"unit"` // the time resolution, as an index into units
	Cells int    `json:"cells"`
	// Operations is set if the requesting node can decode sampled charges and refunds. v0.4.0 cannot.
	Operations bool `json:"operations"`
}

// A reply is one node's sample of the checks of a limit. Times are Unix milliseconds.
type reply struct {
	Begins int64      `json:"begins"` // earlier checks were evicted; 0 if none were
	Slots  []wireSlot `json:"slots"`
	// Operations says that the sender samples refunds, and distinguishes charges (costs reported afterwards) from ordinary checks.
	Operations bool `json:"operations"`
}

type wireSlot struct {
	Start     int64  `json:"start"`
	Width     int64  `json:"width"`
	Checks    int64  `json:"checks"`
	Threshold uint8  `json:"threshold"`
	Cells     []byte `json:"cells"` // the slot's aggregated checks, as little-endian cell structs of cellBytes each
}

// export returns this node's sample for one limit and time resolution, downsampled to at most q.Cells aggregates of checks.
func (s *Sampler) export(q request) (r reply) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.flush()
	r.Operations = true
	all := s.history.limits[q.Limit]
	if all == nil || q.Unit < 0 || q.Unit >= len(all) || len(all[q.Unit].slots) == 0 {
		return r
	}
	t, origin := &all[q.Unit], time.Now().UnixMilli()-s.now()
	t.compact(t.slots[len(t.slots)-1])
	if t.begins > 0 {
		r.Begins = origin + t.begins
	}
	least := t.thresholdFor(q.Cells)
	var kept []cell
	for _, slot := range t.slots {
		w := wireSlot{Start: origin + slot.start, Width: slot.width, Checks: slot.checks, Threshold: max(slot.threshold, least)}
		kept = kept[:0]
		for _, c := range slot.cells {
			if c.height() >= w.Threshold {
				kept = append(kept, c)
			}
		}
		if !q.Operations {
			kept = forOlderNode(kept)
		}
		w.Cells, _ = binary.Append(nil, binary.LittleEndian, kept) // cannot fail for this type
		r.Slots = append(r.Slots, w)
	}
	return r
}

// thresholdFor returns the lowest sampling threshold that leaves no more than most cells (aggregates of checks). Each
// step up drops about half of the keys.
func (t *tier) thresholdFor(most int) (threshold uint8) {
	var counts [64]int // counts[n] is the number of cells that a threshold above n drops
	total := 0
	for _, s := range t.slots {
		for _, c := range s.cells {
			counts[c.height()]++
		}
		total += len(s.cells)
	}
	for ; total > max(most, 0); threshold++ {
		total -= counts[threshold]
	}
	return threshold
}

func (w *wireSlot) cells() []cell {
	all := make([]cell, len(w.Cells)/cellBytes)
	_, _ = binary.Decode(w.Cells, binary.LittleEndian, all) // cannot fail, since the length fits
	return all
}
