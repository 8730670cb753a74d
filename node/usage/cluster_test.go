package usage

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"math/rand/v2"
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/tokenring/tokenring/bucket"
	"github.com/tokenring/tokenring/ring"
	"github.com/tokenring/tokenring/test/support/testseed"
)

const monthly = "limits: [{name: api, quota: 100/month}, {name: other, quota: 100/month}]"

func (r *result) expect(t *testing.T, used map[string]int64, reasons ...string) {
	t.Helper()
	if !maps.Equal(r.used, used) {
		t.Errorf("the export has %d keys and differs from the %d expected ones: %.300s", len(r.used), len(used), fmt.Sprint(r.used))
	}
	if !slices.Equal(r.reasons(), reasons) {
		t.Errorf("the gaps are %+v, expected %q", r.gaps, reasons)
	}
}

// Partitions move between all pages, and each page comes from another node. One partition fills many pages.
func TestPagesWhilePartitionsMove(t *testing.T) {
	for seed := range testseed.Count(t, 20) {
		synctest.Test(t, func(t *testing.T) {
			random := rand.New(rand.NewPCG(seed, 0))
			c := newTestCluster(t, monthly, 0)
			c.pageBytes = 1 + random.IntN(6000)
			used := c.fill("api", random.IntN(300))
			c.fill("other", 50)
			crowded := random.IntN(partitions)
			for i := range 200 {
				key := fmt.Sprint(strings.Repeat("é", random.IntN(200)), i)
				c.take(bucket.Take{Name: "api", Key: key, Cost: 7, Partition: crowded})
				used[key] = 7
			}
			anyNode := func() uint64 { return 1 + random.Uint64N(3) }
			r := c.exportFrom(func() *Lister { return c.lister(anyNode()) }, Query{Limit: "api"}, func() {
				for p := range partitions {
					c.move(p, anyNode())
				}
			})
			r.expect(t, used)
		})
	}
}

func TestShortReportIsOneSortedPage(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newTestCluster(t, monthly, 0)
		c.pageBytes = MaxPageBytes
		used := c.fill("api", 200)
		r := c.export(Query{Limit: "api"}, nil)
		r.expect(t, used)
		begin, end := time.Date(2000, 1, 1, 0, 0, 0, 0, time.UTC), time.Date(2000, 2, 1, 0, 0, 0, 0, time.UTC)
		if first := (bucket.KeyUsage{Key: "key-0", Used: 1, Quota: 100, Begin: begin.UnixNano(), End: end.UnixNano()}); r.pages != 1 ||
			!slices.IsSortedFunc(r.rows, byKey) || r.rows[0] != first {
			t.Errorf("%d pages that begin with %+v", r.pages, r.rows[:3])
		}
	})
}

// Node b has a fault. If that ends in time, the export is complete. Otherwise it has all keys of the other nodes, counts the
// partitions of b, and waits for them only once.
func TestFaultsOfAnOwner(t *testing.T) {
	ofB := func(f func(p int)) {
		for p := 1; p < partitions; p += 3 {
			f(p)
		}
	}
	for name, fault := range map[string]struct {
		begin  func(*testCluster)
		reason string
		waits  bool
	}{
		"refusing": {func(c *testCluster) { c.faults[2] = errors.New("connection refused") }, "unreachable b", true},
		"silent":   {func(c *testCluster) { c.faults[2] = context.DeadlineExceeded }, "unreachable b", true},
		"frozen":   {func(c *testCluster) { ofB(c.stores[2].Freeze) }, "unreachable b", true},
		"moving":   {func(c *testCluster) { ofB(c.stores[2].Release) }, "unreachable b", true},
		"dead":     {func(c *testCluster) { ofB(func(p int) { c.routes[p] = 0 }) }, "unreachable ", true},
		"below":    {func(c *testCluster) { ofB(c.stores[2].Freeze); c.below[2] = true }, "below_min_nodes b", true},
		"old":      {func(c *testCluster) { c.faults[2] = ErrTooOld }, "old_version b", false},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				c := newTestCluster(t, monthly, 0)
				used := c.fill("api", 300)
				others := maps.Clone(used)
				maps.DeleteFunc(others, func(key string, _ int64) bool { return ring.Partition("api", key)%partitions%3 == 1 })
				fault.begin(c)
				begin := time.Now()
				r := c.export(Query{Limit: "api"}, nil)
				r.expect(t, others, fault.reason)
				if took := time.Since(begin); r.gaps[0].Partitions != 10 || took > patience+2*callTimeout || !fault.waits && took > 300*rowTime {
					t.Errorf("after %v the gaps are %+v, expected 10 partitions", took, r.gaps)
				}
				if fault.waits {
					time.AfterFunc(time.Second, func() { c.change(func() { ofB(func(p int) { c.routes[p] = 3 }) }) })
					r = c.export(Query{Limit: "api"}, nil)
					r.expect(t, used)
				}
			})
		})
	}
}

// A fast reader is slowed down, and a slow one is not.
func TestPace(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newTestCluster(t, monthly, 0)
		c.fill("api", 1000)
		begin := time.Now()
		c.export(Query{Limit: "api"}, nil)
		if took := time.Since(begin); took < 950*rowTime || took > 1000*rowTime {
			t.Errorf("a fast export took %v", took)
		}
		begin = time.Now()
		r := c.export(Query{Limit: "api"}, func() { time.Sleep(time.Second) })
		if took := time.Since(begin); took != time.Duration(r.pages-1)*time.Second {
			t.Errorf("%d slow pages took %v", r.pages, took)
		}
	})
}

func TestListerBelowMinNodes(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newTestCluster(t, monthly, 0)
		c.fill("api", 10)
		c.below[1] = true
		r := c.export(Query{Limit: "api"}, nil)
		r.expect(t, nil, "below_min_nodes a")
	})
}

func TestPageEndsWithItsContext(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newTestCluster(t, monthly, 0)
		c.stores[1].Freeze(0)
		ctx, cancel := context.WithTimeout(t.Context(), time.Second)
		defer cancel()
		begin := time.Now()
		if _, err := c.lister(1).Page(ctx, Query{Limit: "api"}); !errors.Is(err, context.DeadlineExceeded) || time.Since(begin) > time.Second {
			t.Errorf("after %v the error is %v", time.Since(begin), err)
		}
	})
}

func TestReaderRefusesUnknownPartitions(t *testing.T) {
	r := newTestCluster(t, monthly, 0).reader(1)
	for _, asked := range [][]int{{-1}, {0, partitions}, make([]int, partitions+1)} {
		if _, err := r.Read(Request{Partitions: asked, Bytes: 1}); err == nil {
			t.Errorf("the partitions %v are accepted", asked)
		}
	}
}
