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

// Evictions move buckets within the shards that other batches prefetch. The bucket that is used up must stay.
func TestPrefetchInAFullStore(t *testing.T) {
	const most, workers, batches = 64, 4, 100
	s, paid, free := New(Config{Shards: 7, MaxKeys: most}), mustLimit(t, 0, 0, 5), mustLimit(t, 0, 0, 1000)
	spent := Take{Partition: partition(s, "spent"), Key: "spent", Limit: paid, Cost: 5}
	s.Take(&spent)
	var all sync.WaitGroup
	for w := range workers {
		all.Go(func() {
			for b := range batches {
				takes := []Take{spent}
				for i := range PrefetchSize - 1 {
					key := fmt.Sprint(w, "-", b, "-", i)
					takes = append(takes, Take{Partition: partition(s, key), Key: key, Limit: free, Cost: 1})
				}
				s.Prefetch(takes)
				for i := range takes {
					if o := s.Take(&takes[i]); o.Err != nil || o.Allowed != (i > 0) {
						t.Errorf("%s: %+v", takes[i].Key, o)
						return
					}
				}
			}
		})
	}
	all.Wait()
	if keys := s.Stats().Keys; keys > most {
		t.Errorf("%d buckets, expected at most %d", keys, most)
	}
	s.check(t)
}
