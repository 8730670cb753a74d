package node

import (
	"context"
	"slices"

	"github.com/tokenring/tokenring/bucket"
)

// A Store keeps buckets and applies takes to them: outs[i] is the outcome of takes[i]. A take is one operation on a
// bucket. It carries the parameters of its limit, so the store needs no list of limits.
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
	for i := range takes {
		if i%bucket.PrefetchSize == 0 {
			m.buckets.Prefetch(takes[i:])
		}
		at := slices.IndexFunc(refused, func(j int) bool { return takes[j].Partition == takes[i].Partition })
		if at >= 0 {
			outs[i] = outs[refused[at]]
			continue
		}
		outs[i] = m.buckets.Take(&takes[i])
		if outs[i].Err != nil && outs[i].Err != bucket.ErrFull {
			refused = append(refused, i)
		}
	}
}
