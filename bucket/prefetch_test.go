package bucket

import (
	"fmt"
	"slices"
	"sync"
	"testing"
)

// Batches prefetch the same shards in opposite orders, while buckets are inserted. That must neither block nor count.
func TestPrefetchChangesNothing(t *testing.T) {
	const workers, rounds = 4, 50
	s, l := New(Config{Shards: 7}), mustLimit(t, 0, 0, 1000)
	var takes []Take
	for i := range 40 {
		key := fmt.Sprint("key-", i)
		takes = append(takes, Take{Partition: partition(s, key), Key: key, Limit: l, Cost: 1})
	}
	if s.Prefetch(takes); s.Stats().Keys != 0 {
		t.Fatalf("%d buckets after a prefetch alone", s.Stats().Keys)
	}
	var all sync.WaitGroup
	for range workers {
		slices.Reverse(takes)
		own := slices.Clone(takes)
		all.Go(func() {
			for range rounds {
				for i := range own {
					s.Prefetch(own[i:])
					s.Take(&own[i])
				}
			}
		})
	}
	all.Wait()
	for _, peek := range takes {
		if peek.Cost = 0; s.Take(&peek).Remaining != 1000-workers*rounds {
			t.Errorf("%s has %d tokens, expected %d", peek.Key, s.Take(&peek).Remaining, 1000-workers*rounds)
		}
	}
	s.check(t)
}
