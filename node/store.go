package node

import (
	"context"
	"slices"

	"github.com/tokenring/tokenring/bucket"
	"github.com/tokenring/tokenring/node/limits"
)

// A Store keeps buckets and applies takes to them: outs[i] is the outcome of takes[i]. A take is one operation on a
// bucket. It carries the parameters of its limit, so the store needs no list of limits. The store of a node with
// Config.Holders must apply linked takes together: see bucket.Take.Linked.
type Store interface {
	Take(ctx context.Context, takes []bucket.Take, outs []bucket.Outcome)
}

// Memory adapts an in-memory bucket store to the Store interface.
func Memory(s *bucket.Store) Store { return memoryStore{s} }

type memoryStore struct{ buckets *bucket.Store }

func (m memoryStore) Take(_ context.Context, takes []bucket.Take, outs []bucket.Outcome) {
	// A partition may become available while this loop runs. Once the store has refused one operation for a partition,
	// the later ones in this call get the same error, so that a bucket's operations are never applied out of order.
	var refused []int
	prefetched := 0
	for i, end := 0, 0; i < len(takes); i = end {
		end += bucket.LinkedPrefix(takes[i:])
		if i >= prefetched {
			m.buckets.Prefetch(takes[i:])
			prefetched = i + bucket.PrefetchSize
		}
		at := slices.IndexFunc(refused, func(j int) bool { return takes[j].Partition == takes[i].Partition })
		switch {
		case at >= 0:
			setErr(outs[i:end], outs[refused[at]].Err)
			continue
		case end-i == 1:
			outs[i] = m.buckets.Take(&takes[i])
		default:
			m.buckets.TakeAll(takes[i:end], outs[i:end])
		}
		if outs[i].Err != nil && outs[i].Err != bucket.ErrFull {
			refused = append(refused, i)
		}
	}
}

// A Witness records which definition of a limit each check has used, so that usage reports can detect edits that lost usage.
type Witness interface {
	// Checked is called before a check changes a bucket of the named limit. It is also called, with counted set to
	// false, if a check is allowed without being counted in any bucket. It must not block.
	Checked(set *limits.Set, name string, counted bool)
}

func (n *Node) witness(set *countedLimits, name string, counted bool) {
	if n.config.Witness != nil {
		n.config.Witness.Checked(set.Set, name, counted)
	}
}

// witnessLate tells the Witness if an operation arrives after its quota period has ended, and the quota has no
// keep_usage. The operation then counts in the current period, and is missing from its own.
func (n *Node) witnessLate(set *countedLimits, t *bucket.Take) {
	if !t.Limit.IsQuota() || keepsUsage(t.Limit) {
		return
	}
	now := n.now()
	if begin, _ := t.Limit.Period(now); now.Sub(begin) < t.Age {
		n.witness(set, t.Name, false)
	}
}
