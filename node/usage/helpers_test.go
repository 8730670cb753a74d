package usage

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"sync"
	"testing"
	"time"

	"github.com/tokenring/tokenring/bucket"
	"github.com/tokenring/tokenring/node/limits"
	"github.com/tokenring/tokenring/node/ownership"
	"github.com/tokenring/tokenring/ring"
)

const partitions = 31

func partitionOf(limit, key string) int { return ring.Partition(limit, key) % partitions }

// A testCluster has three nodes with real stores, whose boots are 1 to 3. All get every take, so that a partition moves by a
// change of roles alone. It runs in a synctest bubble, whose time begins on 2000-01-01.
type testCluster struct {
	t         *testing.T
	set       *limits.Set
	pageBytes int
	placement Placer           // nil if the test chooses partitions freely
	stores    [4]*bucket.Store // by boot

	mu     sync.Mutex // guards what follows
	routes [partitions]uint64
	faults [4]error // context.DeadlineExceeded stands for silence
	below  [4]bool
	lost   [4]time.Time
}

func newTestCluster(t *testing.T, file string, maxKeys int) *testCluster {
	c := &testCluster{t: t, pageBytes: 2000}
	c.setLimits(file)
	for boot := 1; boot <= 3; boot++ {
		c.stores[boot] = bucket.New(bucket.Config{Shards: partitions, MaxKeys: maxKeys})
	}
	for p := range partitions {
		c.routes[p] = uint64(1 + p%3)
	}
	return c
}

func (c *testCluster) setLimits(file string) {
	set, err := limits.Parse([]byte(file), limits.Allow)
	if err != nil {
		c.t.Fatal(err)
	}
	c.set = set
}

func (c *testCluster) charge(limit, key string, cost int64) {
	key = c.set.Resolve(limit, "").Key(key)
	c.take(bucket.Take{Name: limit, Key: key, Cost: cost, Partition: partitionOf(cmp.Or(c.set.ColocateWith(limit), limit), key)})
}

func (c *testCluster) take(t bucket.Take) {
	t.Limit, t.Charge = c.set.Resolve(t.Name, t.Key).Limit, true
	for _, s := range c.stores[1:] {
		if o := s.Take(&t); o.Err != nil {
			c.t.Fatal(o.Err)
		}
	}
}

// fill gives some keys of a limit different usage, and returns it.
func (c *testCluster) fill(limit string, keys int) map[string]int64 {
	used := map[string]int64{}
	for i := range keys {
		key := fmt.Sprint("key-", i)
		used[key] = int64(i + 1)
		c.charge(limit, key, used[key])
	}
	return used
}

func (c *testCluster) change(f func()) {
	c.mu.Lock()
	defer c.mu.Unlock()
	f()
}

// move hands a partition over.
func (c *testCluster) move(p int, to uint64) {
	c.change(func() {
		c.stores[c.routes[p]].Release(p)
		c.stores[to].Hold(p)
		c.routes[p] = to
	})
}

func (c *testCluster) Route(p int) (r ownership.Route) {
	c.change(func() { r.To = c.routes[p] })
	return r
}

func (c *testCluster) ID(boot uint64) string { return []string{"", "a", "b", "c"}[boot] }

func (c *testCluster) Usage(ctx context.Context, boot uint64, r Request) (_ Response, err error) {
	if c.change(func() { err = c.faults[boot] }); errors.Is(err, context.DeadlineExceeded) {
		<-ctx.Done()
	}
	if err != nil {
		return Response{}, err
	}
	return c.reader(boot).Read(r)
}

func (c *testCluster) reader(boot uint64) *Reader {
	return NewReader(ReaderConfig{
		Buckets:       c.stores[boot],
		BelowMinNodes: func() (is bool) { c.change(func() { is = c.below[boot] }); return is },
		LostSince:     func(t time.Time) (is bool) { c.change(func() { is = c.lost[boot].After(t) }); return is },
	})
}

func (c *testCluster) lister(boot uint64) *Lister {
	return c.listerOf(NewCluster(ClusterConfig{
		ID: c.ID(boot), Boot: boot, Partitions: partitions, Reader: c.reader(boot), Routes: c, Peers: c, PageBytes: c.pageBytes,
		Placer: c.placement,
	}))
}

func (c *testCluster) listerOf(s Source) *Lister {
	return NewLister(Config{Limits: func() *limits.Set { return c.set }, Now: time.Now, Source: s})
}

// A result is a whole export.
type result struct {
	used  map[string]int64
	rows  []bucket.KeyUsage
	gaps  []Gap // without EarlierPage
	pages int
}

func (r *result) reasons() (all []string) {
	for _, g := range r.gaps {
		all = append(all, fmt.Sprint(g.Reason, " ", g.Node))
	}
	slices.Sort(all)
	return all
}

// export reads all pages from node a, and calls between after each but the last.
func (c *testCluster) export(q Query, between func()) result {
	c.t.Helper()
	return c.exportFrom(func() *Lister { return c.lister(1) }, q, between)
}

func (c *testCluster) exportFrom(lister func() *Lister, q Query, between func()) result {
	c.t.Helper()
	for r := (result{used: map[string]int64{}}); ; {
		p, err := lister().Page(c.t.Context(), q)
		if err != nil {
			c.t.Fatal(err)
		}
		size := 0
		for _, row := range p.Rows {
			if _, repeated := r.used[row.Key]; repeated || size >= c.pageBytes {
				c.t.Fatalf("key %q is repeated, or follows %d bytes of its page", row.Key, size)
			}
			r.used[row.Key], size = row.Used, size+rowBytes+len(row.Key)
		}
		if len(r.gaps) > 0 && len(p.Gaps) == 0 {
			c.t.Error("a page is complete after one that was not")
		}
		for _, g := range p.Gaps {
			if g.Reason != EarlierPage {
				r.gaps = AddGap(r.gaps, g)
			}
		}
		r.rows, r.pages = append(r.rows, p.Rows...), r.pages+1
		if q.Cursor = p.Next; q.Cursor == "" {
			return r
		}
		if between != nil {
			between()
		}
	}
}
