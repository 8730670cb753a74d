package gaps

import (
	"cmp"
	"time"

	"github.com/tokenring/tokenring/bucket"
	"github.com/tokenring/tokenring/node/usage"
)

// A quota's ledger has one usage counter for each former owner. Compaction adds them up, after which usage that arrives late can no
// longer be merged exactly.

// returnTimeout is how long the compaction of usage counters waits for an absent node that may return with more usage.
const returnTimeout = int64(time.Hour)

// Settled reports whether usage counters can be compacted, because no node is expected to bring usage that the owners
// lack. sure is false if a node has crashed and been replaced under another id, since its disk may still return.
func (r *Register) Settled() (settled, sure bool) {
	alone, newest := !r.hasPeers(), r.newestNode()
	if (alone || r.self.Damaged) && r.up() < returnTimeout { // this node may be cut off from nodes that it has no record of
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

// newestNode returns when the newest node id first started. Restarts do not count, since only a new node replaces a crashed one.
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

// Compacted records when this node last merged a quota's per-owner usage counters into one. Usage that absent nodes
// bring after that cannot be added exactly, so their gaps stay even if they return.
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
