package redisstore

import (
	"errors"
	"fmt"
	"maps"
	"slices"
	"strconv"
	"strings"
	"testing"

	"github.com/redis/go-redis/v9"

	"github.com/tokenring/tokenring/bucket"
	"github.com/tokenring/tokenring/test/support/redistest"
	"github.com/tokenring/tokenring/test/support/wait"
)

// century is a quota whose period does not end during a test.
func century(tb testing.TB) bucket.Limit {
	tb.Helper()
	l, err := bucket.LimitOf("quota 876000h0m0s", 0, 0, 1000)
	if err != nil {
		tb.Fatal(err)
	}
	return l
}

// useQuota has so many keys use a quota, and returns their usage.
func useQuota(tb testing.TB, s *Store, name string, keys int) map[string]int64 {
	tb.Helper()
	used, l := map[string]int64{}, century(tb)
	takes := make([]bucket.Take, keys)
	for i := range takes {
		takes[i] = bucket.Take{Name: name, Key: "user:" + strconv.Itoa(i), Limit: l, Cost: int64(1 + i%7)}
		used[takes[i].Key] = takes[i].Cost
	}
	for batch := range slices.Chunk(takes, maxBatch) {
		out := make([]bucket.Outcome, len(batch))
		s.Take(tb.Context(), batch, out)
		for _, o := range out {
			if o.Err != nil {
				tb.Fatal(o.Err)
			}
		}
	}
	return used
}

// A listing reads the pages of a limit's current usage, each from the next of several stores.
type listing struct {
	stores []*Store
	name   string
	most   int

	pages    int
	cursor   string
	used     map[string]int64
	repeated []string
	errs     []error
}

func newListing(name string, most int, stores ...*Store) *listing {
	return &listing{stores: stores, name: name, most: most, used: map[string]int64{}}
}

// page reads one page, and reports whether another follows.
func (l *listing) page(t *testing.T) bool {
	t.Helper()
	rows, next, err := l.stores[l.pages%len(l.stores)].Usage(t.Context(), bucket.UsageQuery{Name: l.name}, l.cursor, l.most)
	if err != nil {
		l.errs = append(l.errs, err)
	}
	if len(rows) > l.most || len(next) > 800 {
		t.Fatalf("a page of at most %d rows has %d, and a cursor of %d bytes", l.most, len(rows), len(next))
	}
	for _, row := range rows {
		if _, ok := l.used[row.Key]; ok {
			l.repeated = append(l.repeated, row.Key)
		}
		l.used[row.Key] = row.Used
	}
	if l.pages > 2000 {
		t.Fatalf("the listing does not end; the last error is %v", err)
	}
	l.pages, l.cursor = l.pages+1, next
	return next != ""
}

func (l *listing) finish(t *testing.T) *listing {
	t.Helper()
	for l.page(t) {
	}
	return l
}

func (l *listing) expect(t *testing.T, used map[string]int64) {
	t.Helper()
	if l.finish(t); len(l.errs) > 0 || len(l.repeated) > 0 || !maps.Equal(l.used, used) {
		t.Errorf("%q in pages of %d: got %d keys, expected %d and their usage; repeated %q; errors %v",
			l.name, l.most, len(l.used), len(used), l.repeated, l.errs)
	}
}

func (l *listing) expectError(t *testing.T, target error) {
	t.Helper()
	if l.finish(t); !errors.Is(errors.Join(l.errs...), target) {
		t.Errorf("got the errors %v, expected %v", l.errs, target)
	}
}

func TestUsageListsEachKeyOnce(t *testing.T) {
	rs := redistest.Start(t)
	s := newStore(t, rs.URL())
	used := useQuota(t, s, "api", 150)
	for _, key := range []string{"", "*", "a\x00b", "{x}\r\n\xff"} {
		mustTake(t, s, bucket.Take{Name: "api", Key: key, Limit: century(t), Cost: 1200, Charge: true})
		used[key] = 1200
	}
	mustTake(t, s, bucket.Take{Name: "api", Key: "rate", Limit: limit(t, 0, 0, 5), Cost: 1})
	for seq, cost := range []int64{5, -5} { // the ids stay in the hash
		mustTake(t, s, bucket.Take{Name: "api", Key: "refunded", Limit: century(t), Cost: cost, ID: bucket.OpID{Seq: uint64(1 + seq)}})
	}
	for i, name := range []string{"ap", "api2", "a*", "a?i", "[a]pi", `\api`} {
		newListing(name, 100, s).expect(t, useQuota(t, s, name, 1+i))
	}
	newListing("unused", 100, s).expect(t, nil)
	for _, most := range []int{1, 7, 100, 10_000} {
		newListing("api", most, s, newStore(t, rs.URL())).expect(t, used)
	}
}

// Redis repeats keys when its table shrinks between two calls of SCAN.
func TestUsageWhileTheTableIsResized(t *testing.T) {
	rs := redistest.Start(t, "--hz", "500")
	s, client := newStore(t, rs.URL()), rs.Client()
	used := useQuota(t, s, "api", 60)
	l := newListing("api", 2, s)
	var others []string
	for i := range 2000 {
		others = append(others, strconv.Itoa(i))
	}
	for more := true; more; {
		client.MSet(t.Context(), slices.Concat(others, others))
		more = l.page(t)
		client.Del(t.Context(), others...)
		wait.For(t, testTimeout, "the table to shrink", func() bool { return tableBytes(t, client) < 8*1000 })
		more = more && l.page(t)
	}
	if len(l.errs) > 0 || len(l.repeated) > 0 || !maps.Equal(l.used, used) {
		t.Errorf("got %d of %d keys; repeated %q; errors %v", len(l.used), len(used), l.repeated, l.errs)
	}
}

// tableBytes returns the size of the table of all keys, with its entries.
func tableBytes(t *testing.T, client *redis.Client) int64 {
	stats, _ := client.Do(t.Context(), "memory", "stats").Val().(map[any]any)
	db, _ := stats["db.0"].(map[any]any)
	size, ok := db["overhead.hashtable.main"].(int64)
	if !ok {
		t.Fatalf("no size of the table in %v", stats)
	}
	return size
}

func TestUsageReportsWhatItCannotRuleOut(t *testing.T) {
	rs := redistest.Start(t)
	s := newStore(t, rs.URL())
	t.Run("nearly all keys go away", func(t *testing.T) {
		useQuota(t, s, "api", 3000)
		l := newListing("api", 200, s)
		l.page(t)
		keys := rs.Client().Keys(t.Context(), "*").Val()
		rs.Client().Del(t.Context(), keys[100:]...)
		l.expectError(t, errShrunk)
	})
	t.Run("the server restarts", func(t *testing.T) {
		l := newListing("api", 10, s)
		l.page(t)
		rs.Kill()
		rs.Restart()
		l.expectError(t, errRestarted)
	})
}

func TestUsageOfShards(t *testing.T) {
	shards := []*redistest.Server{redistest.Start(t), redistest.Start(t), redistest.Start(t)}
	two := newStore(t, shards[0].URL()+","+shards[1].URL())
	s := newStore(t, shards[0].URL()+","+shards[1].URL()+","+shards[2].URL())
	reversed := newStore(t, shards[2].URL()+","+shards[1].URL()+","+shards[0].URL())
	used := useQuota(t, s, "api", 200)
	newListing("api", 9, s, reversed).expect(t, used)
	newListing("api", 9, s, two).expectError(t, errMoved)

	useQuota(t, two, "grown", 200)
	useQuota(t, s, "grown", 200) // a third of the keys is on two shards now
	if l := newListing("grown", 50, s).finish(t); len(l.used) != 200 || len(l.repeated) > 0 {
		t.Errorf("after a shard was added: got %d of 200 keys, repeated %q", len(l.used), l.repeated)
	}

	slices.SortFunc(shards, func(a, b *redistest.Server) int { return strings.Compare(a.Addr(), b.Addr()) })
	for _, gone := range []*redistest.Server{shards[0], shards[2]} {
		gone.Kill()
		maps.DeleteFunc(used, func(key string, _ int64) bool {
			return serverOf(t, s, bucket.Take{Name: "api", Key: key, Limit: century(t)}).name == gone.Addr()
		})
		l := newListing("api", 20, s).finish(t)
		if !strings.Contains(fmt.Sprint(l.errs), "redis "+gone.Addr()) || !maps.Equal(l.used, used) {
			t.Errorf("without %s: got %d keys, expected %d; errors %v", gone.Addr(), len(l.used), len(used), l.errs)
		}
	}
}

// usageOfCluster lists keys, at first undisturbed, and then while a slot moves.
func usageOfCluster(t *testing.T, c *redistest.Cluster) {
	s := newStore(t, c.URL())
	used := useQuota(t, s, "listed", 300)
	newListing("listed", 40, s, newStore(t, "redis+cluster://"+c.Nodes[2].Addr())).expect(t, used)

	const slot = 16383 // it has no key
	from, to := c.Nodes[2].Client(), c.Nodes[0].Client()
	fromID, toID := from.ClusterMyID(t.Context()).Val(), to.ClusterMyID(t.Context()).Val()
	before := newListing("listed", 40, s)
	before.page(t)
	setSlot(t, c.Nodes[0], slot, "importing", fromID)
	setSlot(t, c.Nodes[2], slot, "migrating", toID)
	newListing("listed", 40, s).expectError(t, errMoved)
	for _, n := range c.Nodes {
		setSlot(t, n, slot, "node", toID)
	}
	before.expectError(t, errMoved)
	newListing("listed", 40, s).expect(t, used)
}

func TestUsageRefusesBadCursors(t *testing.T) {
	s := newStore(t, redistest.Start(t).URL())
	useQuota(t, s, "api", 20)
	l := newListing("api", 5, s)
	l.page(t)
	good, api := l.cursor, bucket.UsageQuery{Name: "api"}
	for cursor, q := range map[string]bucket.UsageQuery{
		"0": api, "not a cursor": api, good[:len(good)-1]: api, good[4:]: api, "_" + good[1:]: api, strings.Repeat(good, 100): api,
		good: {Name: "other"}, (&listCursor{}).encode(api): {Name: "api", Previous: true},
		(&listCursor{cursorHead: cursorHead{Server: 1}}).encode(api): api,
	} {
		if rows, next, err := s.Usage(t.Context(), q, cursor, 5); !errors.Is(err, ErrCursor) || len(rows) > 0 || next != "" {
			t.Errorf("%.40q for %+v: got %d rows, %q and %v", cursor, q, len(rows), next, err)
		}
	}
}
