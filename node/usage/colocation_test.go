package usage

import (
	"maps"
	"slices"
	"testing"
	"testing/synctest"

	"github.com/tokenring/tokenring/bucket"
)

const (
	inOwnPartitions = "limits: [{name: api, quota: 200/month}]"
	colocated       = "limits: [{name: api, quota: 200/month, colocate_with: default}]"
)

// After an edit of colocate_with, every listing has only the buckets that checks reach, and a report says that it lacks
// the others.
func TestListingsOmitBucketsFromBeforeAMove(t *testing.T) {
	for before, after := range map[string]string{inOwnPartitions: colocated, colocated: inOwnPartitions} {
		synctest.Test(t, func(t *testing.T) {
			c := newTestCluster(t, before, 10_000)
			c.placement = placerFunc(partitionOf)
			old := c.fill("api", 200)
			if r := c.export(Query{Limit: "api"}, nil); !maps.Equal(r.used, old) || r.gaps != nil {
				t.Errorf("before the move: %d keys, gaps %v", len(r.used), r.gaps)
			}
			c.setLimits(after)
			want := c.fill("api", 100)
			for key, used := range old {
				if partitionOf("api", key) == partitionOf("default", key) { // it stays by chance
					want[key] += used
				}
			}
			for _, above := range []*int{nil, new(0)} {
				if above != nil {
					c.pageBytes = MaxPageBytes // such an export joins pages up to this size
				}
				r := c.export(Query{Limit: "api", Above: above}, nil)
				if !maps.Equal(r.used, want) || !slices.Equal(r.gaps, []Gap{moved()}) {
					t.Errorf("after the move: %v with the gaps %v, want %v", r.used, r.gaps, want)
				}
			}
			var keys []string
			err := c.lister(1).Keys(t.Context(), "api", bucket.AllKeys, func(page []string) error {
				keys = append(keys, page...)
				return nil
			})
			if slices.Sort(keys); err != nil || !slices.Equal(keys, slices.Sorted(maps.Keys(want))) {
				t.Errorf("%d keys are listed, want %d: %v", len(keys), len(want), err)
			}
		})
	}
}

func TestMoveDuringAnExportRepeatsNoKey(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newTestCluster(t, inOwnPartitions, 10_000)
		c.placement = placerFunc(partitionOf)
		used := c.fill("api", 200)
		r := c.export(Query{Limit: "api"}, func() { // export fails on a repeated key
			c.setLimits(colocated)
			c.fill("api", 200)
		})
		if len(r.used) != len(used) || !slices.Equal(r.gaps, []Gap{moved()}) {
			t.Errorf("%d of %d keys, gaps %v", len(r.used), len(used), r.gaps)
		}
	})
}

type placerFunc func(limit, key string) int

func (f placerFunc) Partition(limit, key string) int { return f(limit, key) }
