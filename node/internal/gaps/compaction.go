package gaps

import (
	"cmp"
	"time"

	"github.com/tokenring/tokenring/bucket"
	"github.com/tokenring/tokenring/node/usage"
)

// A quota's ledger has one usage counter for each former owner. Compaction adds them up, after which usage that arrives late can no
// longer be merged exactly.

// returnTimeout is how long compaction waits for an absent run that may still bring usage.
const returnTimeout = int64(time.Hour)

// Settled reports whether no run is expected to bring usage that its owner lacks. Sure is false if a node has crashed and been
// replaced under another id, since its disk may still return.
func (r *Register) Settled() (settled, sure bool) {
	alone, newest := !r.hasPeers(), r.newestNode()
	if (alone || r.self.Damaged) && r.up() < returnTimeout { // it may be cut off from nodes that its disk does not name
		return false, false
	}
	sure = true
	for _, x := range r.runs {
		timedOut := r.self.Seen-x.Seen > returnTimeout
		mayBeCutOffFrom := alone && x.ID != r.self.ID
		if timedOut && !mayBeCutOffFrom {
			continue
		}
		if r.live(x) && x.Pending {
			return false, false
		}
		for _, g := range r.gapsOf(x) {
			ended := r.live(x) || x.Stopped || r.successor(x) != nil
			isOpen := g.To == 0
			lostUsageMayReturn := g.Reason == usage.Lost && !r.live(x)
			awaitsReplacement := !ended && newest < x.CrashedAt
			if isOpen || lostUsageMayReturn || awaitsReplacement {
				return false, false
			}
			sure = sure && ended
		}
	}
	return true, sure
}

// newestNode returns when the last node with a new id has begun. One that restarts replaces no other.
func (r *Register) newestNode() (newest int64) {
	first := map[string]int64{}
	for _, x := range r.runs {
		first[x.ID] = earliest(first[x.ID], x.Began)
	}
	for _, began := range first {
		newest = max(newest, began)
	}
	return newest
}

// Compacted records when this node has last compacted a ledger. Usage that absent runs bring later may not add up any more, so their
// return no longer closes their gaps.
func (r *Register) Compacted(at int64) {
	if at == r.compactedAt {
		return
	}
	r.compactedAt = at
	for _, x := range r.runs {
		if r.live(x) || x.MissedCompaction || x.Seen+maxStall > at {
			continue
		}
		for _, g := range r.gapsOf(x) {
			if g.Reason == usage.Lost && r.acceptanceOf(g) == nil {
				r.recordLoss(g.From, cmp.Or(g.To, x.Seen))
			}
			x.MissedCompaction = true
			r.touch(x)
		}
	}
}

func (r *Register) recordLoss(from, to int64) {
	r.Omit(bucket.Omission{Reason: string(usage.Lost), From: from, To: to})
}
