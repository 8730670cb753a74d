package redisstore

import (
	"context"
	"fmt"
	"strconv"
	"strings"
	"testing"
	"time"

	"github.com/tokenring/tokenring/bucket"
	"github.com/tokenring/tokenring/test/support/redistest"
	"github.com/tokenring/tokenring/test/support/wait"
)

func TestShardsKeepTheirKeys(t *testing.T) {
	a, b, c := "redis://10.0.0.1", "redis://10.0.0.2/1", "unix:///tmp/redis.sock"
	where := func(urls ...string) (names []string) {
		s := newStore(t, strings.Join(urls, ","))
		for i := range 3000 {
			sv := serverOf(t, s, bucket.Take{Name: "api", Key: strconv.Itoa(i)})
			names = append(names, sv.name)
		}
		return names
	}
	three, turned, two := where(a, b, c), where(c, a, b), where(a, b)
	count := map[string]int{}
	for i, name := range three {
		count[name]++
		if turned[i] != name {
			t.Fatalf("key %d: the order of the URLs matters", i)
		}
		if two[i] != name && name != "/tmp/redis.sock" {
			t.Fatalf("key %d moved though its shard stayed", i)
		}
	}
	for name, n := range count {
		if n < 850 || n > 1150 {
			t.Errorf("%s has %d of 3000 keys, want about 1000", name, n)
		}
	}
	if len(count) != 3 {
		t.Errorf("keys are on %d shards, want 3", len(count))
	}
}

func TestShardsExactlyTheBurstAtOnce(t *testing.T) {
	exactly20(t, redistest.Start(t).URL()+","+redistest.Start(t).URL())
}

// If a shard is gone, only its own buckets are not decided. No other shard decides for them, since their keys
// would get a second burst there.
func TestShardGone(t *testing.T) {
	one, two := redistest.Start(t), redistest.Start(t)
	s := newStore(t, one.URL()+","+two.URL())
	take := bucket.Take{Name: "api", Limit: limit(t, 0, 0, 1), Cost: 1}
	gone, there := on(t, s, one, take), on(t, s, two, take)
	mustTake(t, s, gone)
	one.Kill()
	for range 200 {
		out := make([]bucket.Outcome, 2)
		s.Take(t.Context(), []bucket.Take{gone, there}, out)
		if out[0].Err == nil {
			t.Fatalf("got %+v, want an error", out[0])
		}
		if out[1].Err != nil {
			t.Fatalf("the other shard: %v", out[1].Err)
		}
	}
	one.Restart()
	wait.For(t, testTimeout, "the shard to be used again", func() bool {
		return takeOne(t.Context(), s, gone).Err == nil
	})
	if n := two.Client().DBSize(t.Context()).Val(); n != 1 {
		t.Errorf("the other shard has %d buckets, want its one", n)
	}
}

// A shard that does not answer delays only checks for its own buckets.
func TestShardStopped(t *testing.T) {
	one, two := redistest.Start(t), redistest.Start(t)
	stoppedServer(t, newStore(t, one.URL()+","+two.URL()), one, two)
}

func stoppedServer(t *testing.T, s *Store, stopped, other *redistest.Server) {
	take := bucket.Take{Name: "api", Limit: limit(t, 1, time.Hour, 1000), Cost: 1}
	held, free := on(t, s, stopped, take), on(t, s, other, take)
	mustTake(t, s, held)
	mustTake(t, s, free)
	stopped.Pause()
	defer stopped.Resume()
	ctx, cancel := context.WithCancel(t.Context())
	out := make([]bucket.Outcome, 2)
	done := make(chan struct{})
	go func() {
		defer close(done)
		s.Take(ctx, []bucket.Take{held, free}, out)
	}()
	for range 100 {
		mustTake(t, s, free)
	}
	wait.For(t, testTimeout, "the check for the other server to be decided", func() bool {
		return mustTake(t, s, free).Remaining < 1000-101
	})
	cancel()
	<-done
	if out[0].Err == nil || out[1].Err != nil {
		t.Errorf("got %+v of the stopped server and %+v of the other", out[0], out[1])
	}
}

func TestCluster(t *testing.T) {
	c := redistest.StartCluster(t, 3)
	t.Run("exactly the burst at once", func(t *testing.T) { exactly20(t, c.URL()) })
	t.Run("uses all nodes", func(t *testing.T) {
		s := newStore(t, "redis+cluster://"+c.Nodes[0].Addr())
		var takes []bucket.Take
		for i := range 300 {
			takes = append(takes, bucket.Take{Name: "spread", Key: strconv.Itoa(i), Limit: limit(t, 1, time.Hour, 5), Cost: 1})
		}
		out := make([]bucket.Outcome, len(takes))
		s.Take(t.Context(), takes, out)
		for i, o := range out {
			if o.Err != nil || o.Remaining != 4 {
				t.Fatalf("check %d: got %+v", i, o)
			}
		}
		for _, n := range c.Nodes {
			if size := n.Client().DBSize(t.Context()).Val(); size < 50 {
				t.Errorf("%s holds %d buckets of 300", n.Addr(), size)
			}
		}
	})
	t.Run("clients cannot choose slots", func(t *testing.T) {
		s := newStore(t, c.URL())
		servers := map[*server]bool{}
		for i := range 50 {
			servers[serverOf(t, s, bucket.Take{Name: "api", Key: fmt.Sprintf("{x}%d", i)})] = true
		}
		if len(servers) != len(c.Nodes) {
			t.Errorf("keys with the same braces are on %d nodes, want %d", len(servers), len(c.Nodes))
		}
	})
	t.Run("usage", func(t *testing.T) { usageOfCluster(t, c) })
	t.Run("locks", func(t *testing.T) { locksOfCluster(t, c) })
	t.Run("a slot moves", func(t *testing.T) { slotMoves(t, c) })
	t.Run("a node is stopped", func(t *testing.T) {
		stoppedServer(t, newStore(t, c.URL()), c.Nodes[0], c.Nodes[1])
	})
	t.Run("a node dies", func(t *testing.T) { nodeDies(t, c) })
}

func setSlot(t *testing.T, node *redistest.Server, slot int64, args ...any) {
	t.Helper()
	if err := node.Client().Do(t.Context(), append([]any{"cluster", "setslot", slot}, args...)...).Err(); err != nil {
		t.Fatalf("set slot: %v", err)
	}
}

// slotMoves moves a slot to another node while checks for one of its buckets arrive. At first the old node
// redirects only checks for keys that it does not have (ASK), then all checks for the slot (MOVED).
func slotMoves(t *testing.T, c *redistest.Cluster) {
	s := newStore(t, c.URL())
	take := on(t, s, c.Nodes[0], bucket.Take{Name: "moving", Limit: limit(t, 0, 0, 10), Cost: 1})
	from, to := c.Nodes[0].Client(), c.Nodes[1].Client()
	slot := from.ClusterKeySlot(t.Context(), storeKey(&take)).Val()
	set := func(n int, args ...any) { setSlot(t, c.Nodes[n], slot, args...) }
	fromID, toID := from.ClusterMyID(t.Context()).Val(), to.ClusterMyID(t.Context()).Val()
	set(1, "importing", fromID)
	set(0, "migrating", toID)
	takes := []bucket.Take{take, take, take}
	for left := int64(10); left > 4; left -= 3 {
		out := make([]bucket.Outcome, len(takes))
		s.Take(t.Context(), takes, out)
		for i, o := range out {
			if want := left - 1 - int64(i); o.Err != nil || o.Remaining != want {
				t.Fatalf("while the slot moves, check %d: got %+v, want %d remaining", i, o, want)
			}
		}
		// The node knows the script by now. If it does not, the second attempt needs ASKING too.
		to.ScriptFlush(t.Context())
	}
	set(1, "node", toID)
	set(0, "node", toID)
	for left := int64(3); left >= 0; left-- {
		if d := mustTake(t, s, take); d.Remaining != left {
			t.Fatalf("after the slot moved: got %+v, want %d remaining", d, left)
		}
	}
	wait.For(t, testTimeout, "the new place of the slot to be known", func() bool {
		return serverOf(t, s, take).address.addr == c.Nodes[1].Addr()
	})
}

// nodeDies kills a node. Checks for its buckets fail, all others are decided, and the node is used again when
// it is back.
func nodeDies(t *testing.T, c *redistest.Cluster) {
	s := newStore(t, c.URL())
	take := bucket.Take{Name: "dying", Limit: limit(t, 1, time.Hour, 1000), Cost: 1}
	gone, there := on(t, s, c.Nodes[2], take), on(t, s, c.Nodes[1], take)
	mustTake(t, s, gone)
	useQuota(t, s, "listed", 30)
	c.Nodes[2].Kill()
	for range 100 {
		if o := takeOne(t.Context(), s, gone); o.Err == nil {
			t.Fatalf("got %+v, want an error", o)
		}
		mustTake(t, s, there)
	}
	if l := newListing("listed", 100, s).finish(t); len(l.used) == 0 || !strings.Contains(fmt.Sprint(l.errs), c.Nodes[2].Addr()) {
		t.Errorf("a listing has %d keys and the errors %v, expected those of the other nodes and one for this", len(l.used), l.errs)
	}
	c.Nodes[2].Restart() // it has stored its slots in a file, but no buckets
	wait.For(t, testTimeout, "the node to be used again", func() bool {
		return takeOne(t.Context(), s, gone).Err == nil
	})
}

// If a cluster cannot be reached when the store is made, it is used as soon as it answers.
func TestClusterComesLater(t *testing.T) {
	t.Parallel()
	c := redistest.StartCluster(t, 1)
	c.Nodes[0].Kill()
	s := newStore(t, c.URL())
	take := bucket.Take{Name: "api", Key: "k", Limit: limit(t, 1, time.Hour, 5), Cost: 1}
	for range 200 {
		if o := takeOne(t.Context(), s, take); o.Err == nil {
			t.Fatalf("got %+v, want an error", o)
		}
	}
	c.Nodes[0].Restart()
	wait.For(t, testTimeout, "the cluster to be used", func() bool {
		return takeOne(t.Context(), s, take).Err == nil
	})
}

// A replica takes the place of a primary that has died, and the store forgets the dead node.
func TestClusterFailover(t *testing.T) {
	t.Parallel()
	c := redistest.StartCluster(t, 1)
	primary, replica := c.Nodes[0], c.AddReplica(t, c.Nodes[0])
	s := newStore(t, "redis+cluster://"+primary.Addr())
	take := tenTokens(t)
	mustTake(t, s, take)
	copies := replica.Client()
	wait.For(t, testTimeout, "the replica to be known", func() bool {
		s.router.(*cluster).reload()
		slots, err := s.router.(*cluster).loaded(t.Context())
		return err == nil && len(slots.nodes) == 2 && copies.DBSize(t.Context()).Val() == 1
	})
	primary.Kill()
	if err := copies.Do(t.Context(), "cluster", "failover", "takeover").Err(); err != nil {
		t.Fatal(err)
	}
	if got := remaining(t, s, take); got != 9 {
		t.Errorf("%d tokens remain, want 9", got)
	}
	wait.For(t, testTimeout, "the dead node to be forgotten", func() bool {
		c := s.router.(*cluster)
		c.mu.Lock()
		defer c.mu.Unlock()
		return len(c.servers) == 1
	})
}
