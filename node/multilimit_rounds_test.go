package node

import (
	"context"
	"fmt"
	"math/rand/v2"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/tokenring/tokenring/bucket"
	"github.com/tokenring/tokenring/node/internal/demand"
	"github.com/tokenring/tokenring/node/limits"
	"github.com/tokenring/tokenring/ring"
	"github.com/tokenring/tokenring/test/support/testseed"
)

// roundTrip is that between two nodes of a mesh, on the clock of a synctest bubble.
const roundTrip = 2 * time.Millisecond

// mesh returns nodes that forward to each other, with a limit for each of the specs: l0, l1 and so on. Each way of
// a message takes the time that oneWay returns.
func mesh(t *testing.T, size int, oneWay func() time.Duration, specs ...string) (nodes []*Node, names []string) {
	t.Helper()
	file, ids := "limits:\n", strings.Split("abcdefgh"[:size], "")
	for i, spec := range specs {
		names = append(names, fmt.Sprint("l", i))
		file += fmt.Sprintf("- {name: l%d, on_failure: deny, %s}\n", i, spec)
	}
	set, err := limits.Parse([]byte(file), limits.Allow)
	if err != nil {
		t.Fatal(err)
	}
	wires, h := newPeers(), newHolders()
	h.placement = h.placer.Place(ids)
	for _, id := range ids {
		store := Memory(bucket.New(bucket.Config{Shards: ring.Partitions}))
		n := New(Config{ID: id, Boot: bootOf(id), Limits: set, Store: store, Holders: h, Peers: wires, Budget: time.Minute})
		var others []Peer
		for _, other := range slices.DeleteFunc(slices.Clone(ids), func(other string) bool { return other == id }) {
			others = append(others, Peer{ID: other, Boot: bootOf(other)})
		}
		n.SetPeers(others, size)
		wires.set(id, func(ctx context.Context, takes []bucket.Take, outs []bucket.Outcome) {
			time.Sleep(oneWay())
			n.Take(ctx, takes, outs)
			time.Sleep(oneWay())
		})
		nodes = append(nodes, n)
	}
	return nodes, names
}

func evenly() time.Duration { return roundTrip / 2 }

func unevenly(r *rand.Rand) func() time.Duration {
	return func() time.Duration { return time.Duration(r.Int64N(int64(3 * roundTrip))) }
}

// rounds returns the first answer to a call, and how many round trips it took.
func (n *Node) rounds(ctx context.Context, checks []Check) (Answer, int) {
	begin := time.Now()
	answers := n.all(ctx, checks)
	return answers[0], int(time.Since(begin) / roundTrip)
}

// elsewhere returns how many buckets of a key other nodes own.
func (n *Node) elsewhere(key string, names []string) (count int) {
	for _, name := range names {
		if n.owners.Route(ring.Partition(name, key)).To != n.config.Boot {
			count++
		}
	}
	return count
}

// An allowed check takes two round trips, down to the last token of every kind of limit, and one if a single bucket is
// elsewhere. A denied one takes no more.
func TestRoundTripsOfSeveralLimits(t *testing.T) {
	kinds := []string{"rate: 0, burst: 3", "quota: 3/month", "concurrent: 4, hold: 1h", "rate: 0, burst: 1, shadow: true", "rate: 1/h, burst: 1000"}
	synctest.Test(t, func(t *testing.T) {
		nodes, names := mesh(t, 3, evenly, slices.Repeat(kinds, 4)[:16]...)
		seen := map[int]int{}
		for count := 2; count <= len(names); count++ {
			for k := range 20 {
				key := fmt.Sprint(count, "-", k)
				for i := range 4 {
					n := nodes[(k+i)%len(nodes)]
					a, got := n.rounds(t.Context(), jointly(key, 1, names[:count]...))
					want := min(n.elsewhere(key, names[:count]), 2)
					if allowed := i < 3; a.Allowed != allowed || a.Degraded || allowed && got != want || got > 2 {
						t.Fatalf("check %d of %d limits: %+v after %d round trips, want allowed %t after %d", i, count, a, got, allowed, want)
					}
					seen[got]++
				}
			}
		}
		if seen[0] == 0 || seen[1] == 0 || seen[2] == 0 {
			t.Errorf("checks by round trips: %v, want some with 0, 1 and 2", seen)
		}
	})
}

// Large limits need no peek until their reserve is touched. If one has run out unnoticed, the first check through a node
// gives back what it took, and later ones take nothing.
func TestRoundTripsOfLargeLimits(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		nodes, names := mesh(t, 3, evenly, slices.Repeat([]string{"quota: 8000/month"}, 16)...)
		n := nodes[0]
		low := names[slices.IndexFunc(names, func(name string) bool { return n.elsewhere("k", []string{name}) == 1 })]
		for i, step := range []struct {
			spent   int64 // of the low limit before the check, through another node
			pause   time.Duration
			allowed bool
			rounds  int
		}{
			{0, 0, true, 1}, {6998, 0, true, 1}, {0, 0, true, 1}, {0, 0, true, 2},
			{998, demand.LowFor, false, 4}, {0, 0, false, 2},
		} {
			nodes[1].one(t.Context(), Check{Limit: low, Key: "k", Cost: step.spent})
			time.Sleep(step.pause)
			if a, got := n.rounds(t.Context(), jointly("k", 1, names...)); a.Allowed != step.allowed || got != step.rounds {
				t.Errorf("check %d: %+v after %d round trips, want %+v", i, a, got, step)
			}
		}
		for i, left := range n.lefts(t, "k", names...) {
			if names[i] != low && left != 8000-4 {
				t.Errorf("%s has %d left, want all but 4", names[i], left)
			}
		}
	})
}

// Peeks, charges and refunds depend on no other limit, so one round trip is enough.
func TestRoundTripsWithoutATake(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		nodes, names := mesh(t, 3, evenly, slices.Repeat([]string{"quota: 10/month"}, 16)...)
		for _, c := range []struct{ cost, left int64 }{{7, 3}, {0, 3}, {-2, 5}} {
			checks := jointly("k", c.cost, names...)
			for i := range checks {
				checks[i].Charge = c.cost > 0
			}
			if a, got := nodes[0].rounds(t.Context(), checks); got != 1 || a.Remaining != c.left {
				t.Errorf("cost %d: %+v after %d round trips, want %d left after 1", c.cost, a, got, c.left)
			}
			if lefts := nodes[1].lefts(t, "k", names...); slices.Min(lefts) != c.left || slices.Max(lefts) != c.left {
				t.Errorf("cost %d: %v are left, want %d each", c.cost, lefts, c.left)
			}
		}
	})
}

// Checks that share a limit with room for all of them do not race.
func TestRoundTripsOfManyClients(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		nodes, names := mesh(t, 3, evenly, "rate: 0, burst: 10000", "rate: 0, burst: 9", "rate: 0, burst: 9", "rate: 0, burst: 9")
		var slow atomic.Int64
		var asking sync.WaitGroup
		for i := range 300 {
			asking.Go(func() {
				checks := jointly(fmt.Sprint(i), 1, names...)
				checks[0].Key = "all"
				a, got := nodes[i%3].rounds(t.Context(), checks)
				if !a.Allowed || got > 3 {
					t.Errorf("%+v after %d round trips", a, got)
				} else if got > 2 {
					slow.Add(1)
				}
			})
		}
		asking.Wait()
		if slow.Load() > 6 { // one bucket in 16 000 shares its counter of demand with the busy one
			t.Errorf("%d of 300 checks took three round trips", slow.Load())
		}
	})
}

// Of checks that race through all nodes, exactly as many are allowed as the tightest limit has tokens, however close
// the other limits are to it, and each limit lacks exactly those.
func TestRacesForSeveralLimits(t *testing.T) {
	const spent = 100_000
	r := testseed.Rand(t)
	for _, c := range []struct {
		nodes, checks int
		bursts        []int64 // tokens that are left at the start
	}{
		{3, 100, []int64{20, 20}}, {3, 100, []int64{50, 21, 20}}, {3, 100, slices.Repeat([]int64{20}, 16)},
		{8, 8, slices.Repeat([]int64{1}, 4)}, {8, 8, slices.Repeat([]int64{3}, 16)}, {3, 21, slices.Repeat([]int64{20}, 8)},
	} {
		synctest.Test(t, func(t *testing.T) {
			var specs []string
			for _, burst := range c.bursts {
				specs = append(specs, fmt.Sprint("rate: 0, burst: ", burst))
			}
			for _, burst := range c.bursts {
				specs = append(specs, fmt.Sprint("rate: 0, burst: ", spent+burst))
			}
			nodes, all := mesh(t, c.nodes, unevenly(r), specs...)
			for k := range 40 {
				key, want, names := fmt.Sprint(k), slices.Min(c.bursts), all[:len(c.bursts)]
				if k >= 20 { // large limits, of which most nodes do not know that they are nearly used up
					names = all[len(c.bursts):]
					nodes[0].all(t.Context(), jointly(key, spent, names...))
				}
				var allowed atomic.Int64
				var asking sync.WaitGroup
				for i := range c.checks {
					delay := time.Duration(r.Int64N(int64(1+k%4*4) * int64(roundTrip)))
					asking.Go(func() {
						time.Sleep(delay)
						if nodes[i%c.nodes].all(t.Context(), jointly(key, 1, names...))[0].Allowed {
							allowed.Add(1)
						}
					})
				}
				asking.Wait()
				for i, left := range nodes[0].lefts(t, key, names...) {
					if allowed.Load() != want || left != c.bursts[i]-want {
						t.Errorf("%+v, key %s: %d allowed, want %d; %s has %d left", c, key, allowed.Load(), want, names[i], left)
						break
					}
				}
			}
		})
	}
}

// A burst of checks beyond a client's own limit holds few tokens of a shared one, although each peek finds room.
func TestBurstLeavesASharedLimitAlone(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		nodes, names := mesh(t, 3, evenly, "rate: 0, burst: 1000", "rate: 0, burst: 20")
		for k := range 12 {
			key := fmt.Sprint(k)
			owner := nodes[slices.IndexFunc(nodes, func(n *Node) bool { return n.elsewhere(key, names[:1]) == 0 })]
			var asking sync.WaitGroup
			for i := range 300 {
				asking.Go(func() { nodes[i%3].all(t.Context(), jointly(key, 1, names...)) })
			}
			least := int64(1000)
			for range 100 {
				time.Sleep(roundTrip / 10)
				least = min(least, owner.lefts(t, key, names[0])[0])
			}
			if asking.Wait(); least < 1000-2*20 || least > 1000-20 {
				t.Errorf("the shared limit %s lacked up to %d tokens, want 20 to 40", key, 1000-least)
			}
		}
	})
}

// A batch gets the answers that its checks would get one after another, whatever buckets they share.
func TestBatchesOfSeveralLimitsAgainstAModel(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		bursts := []int64{3, 5, 8, 8000}
		nodes, names := mesh(t, 3, evenly, "rate: 0, burst: 3", "quota: 5/month", "quota: 8/month", "quota: 8000/month")
		r := testseed.Rand(t)
		for k := range 300 {
			key, left := fmt.Sprint(k), slices.Clone(bursts)
			for call := range 3 {
				var checks []Check
				var want []bool
				for range 2 + r.IntN(6) {
					picked, cost := r.Perm(len(names))[:1+r.IntN(3)], int64(r.IntN(8)-3)
					fits := !slices.ContainsFunc(picked, func(i int) bool { return left[i] < cost })
					for at, i := range picked {
						checks, want = append(checks, Check{Limit: names[i], Key: key, Cost: cost, Joint: at < len(picked)-1}), append(want, fits)
						if fits {
							left[i] = min(left[i]-cost, bursts[i])
						}
					}
				}
				for i, a := range nodes[(k+call)%3].all(t.Context(), checks) {
					if a.Allowed != want[i] {
						t.Fatalf("check %d of %+v: %+v, want allowed %t", i, checks, a, want[i])
					}
				}
				if got := nodes[0].lefts(t, key, names...); !slices.Equal(got, left) {
					t.Fatalf("%+v leaves %v, want %v", checks, got, left)
				}
			}
		}
	})
}

// A client that its own limit denies takes nothing from a shared one, not even for a moment.
func TestDeniedClientLeavesASharedLimitAlone(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		nodes, names := mesh(t, 3, unevenly(testseed.Rand(t)), "rate: 0, burst: 5", "rate: 0, burst: 30")
		for k := range 12 {
			key := fmt.Sprint(k)
			nodes[0].all(t.Context(), jointly(key, 30, names[1]))
			var asking sync.WaitGroup
			for i := range 30 {
				asking.Go(func() {
					for range 5 {
						nodes[i%3].all(t.Context(), jointly(key, 1, names...))
					}
				})
			}
			for i := range 5 {
				if a := nodes[i%3].one(t.Context(), Check{Limit: names[0], Key: key, Cost: 1}); !a.Allowed {
					t.Errorf("token %d of the shared limit %s: %+v", i, key, a)
				}
			}
			asking.Wait()
		}
	})
}
