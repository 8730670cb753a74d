package node

import (
	"context"
	"fmt"
	"slices"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/tokenring/tokenring/bucket"
	"github.com/tokenring/tokenring/node/limits"
	"github.com/tokenring/tokenring/ring"
	"github.com/tokenring/tokenring/test/support/testseed"
)

const jointFile = `
limits:
  - {name: a, rate: 0, burst: 20, on_failure: deny}
  - {name: b, rate: 0, burst: 5, on_failure: deny}
  - {name: c, rate: 1/h, burst: 3}
  - {name: shadow, rate: 0, burst: 2, shadow: true}
  - {name: partners, unlimited: true}
  - {name: banned, burst: 0}
  - {name: large, rate: 0, burst: 20, on_failure: local}
  - {name: small, rate: 0, burst: 6, on_failure: local}
`

// jointly returns a joint check of several limits, as the checks of one call.
func jointly(key string, cost int64, names ...string) []Check {
	var checks []Check
	for _, name := range names {
		checks = append(checks, Check{Limit: name, Key: key, Cost: cost, Joint: true})
	}
	checks[len(checks)-1].Joint = false
	return checks
}

// all makes one call with several checks.
func (n *Node) all(ctx context.Context, checks []Check) []Answer {
	answers := make([]Answer, len(checks))
	n.Check(ctx, 0, checks, answers)
	return answers
}

// lefts returns the remaining tokens of a key, by limit.
func (n *Node) lefts(t *testing.T, key string, names ...string) []int64 {
	t.Helper()
	var left []int64
	for _, name := range names {
		a := n.one(t.Context(), Check{Limit: name, Key: key})
		if a.Err != nil || a.Degraded {
			t.Fatalf("%s of %s: %+v", name, key, a)
		}
		left = append(left, a.Remaining)
	}
	return left
}

func jointCluster(t *testing.T, c Config, others ...string) *Node {
	t.Helper()
	set, err := limits.Parse([]byte(jointFile), limits.Allow)
	if err != nil {
		t.Fatal(err)
	}
	n := cluster(t, c, others...)
	n.SetLimits(set)
	return n
}

// keyWhere returns a key whose bucket for each limit is held by the node with the given id.
func (n *Node) keyWhere(holders map[string]string) string {
	for i := 0; ; i++ {
		key, all := string(rune('a'+i)), true
		for limit, id := range holders {
			all = all && n.owners.Route(ring.Partition(limit, key)).To == bootOf(id)
		}
		if all {
			return key
		}
	}
}

func TestJointChecks(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		for _, c := range []struct {
			name   string
			before []Check // of the same key
			checks []Check
			want   Answer  // only its limit and its decision are compared
			lefts  []int64 // remaining tokens of a, b and c
		}{
			{"allowed", nil, jointly("k", 2, "a", "b", "c"),
				Answer{Limit: "c", Decision: bucket.Decision{Allowed: true, Remaining: 1}}, []int64{18, 3, 1}},
			{"one denies", jointly("k", 5, "b"), jointly("k", 1, "a", "b", "c"),
				Answer{Limit: "b", Decision: bucket.Decision{RetryAfter: bucket.Never}}, []int64{20, 0, 3}},
			{"two deny, the longest wait counts", append(jointly("k", 5, "b"), jointly("k", 3, "c")...),
				jointly("k", 1, "c", "b", "a"),
				Answer{Limit: "b", Decision: bucket.Decision{RetryAfter: bucket.Never}}, []int64{20, 0, 0}},
			{"above the burst of one", nil, jointly("k", 4, "a", "b", "c"),
				Answer{Limit: "c", Decision: bucket.Decision{Remaining: 3, RetryAfter: bucket.Never}}, []int64{20, 5, 3}},
			{"one is banned", nil, jointly("k", 1, "a", "banned"),
				Answer{Limit: "banned", Decision: bucket.Decision{RetryAfter: bucket.Never}}, []int64{20, 5, 3}},
			{"one is unlimited", nil, jointly("k", 1, "partners", "a"),
				Answer{Limit: "a", Decision: bucket.Decision{Allowed: true, Remaining: 19}}, []int64{19, 5, 3}},
			{"all are unlimited", nil, jointly("k", 1, "partners"),
				Answer{Limit: "partners", Decision: bucket.Decision{Allowed: true}}, []int64{20, 5, 3}},
			{"shadow lets through", jointly("k", 2, "shadow"), jointly("k", 1, "a", "shadow"),
				Answer{Limit: "shadow", Decision: bucket.Decision{Allowed: true}}, []int64{19, 5, 3}},
			{"shadow takes nothing back", jointly("k", 5, "b"), jointly("k", 1, "shadow", "b"),
				Answer{Limit: "b", Decision: bucket.Decision{RetryAfter: bucket.Never}}, []int64{20, 0, 3}},
			{"a look", jointly("k", 2, "b"), jointly("k", 0, "a", "b"),
				Answer{Limit: "b", Decision: bucket.Decision{Allowed: true, Remaining: 3}}, []int64{20, 3, 3}},
			{"given back", append(jointly("k", 4, "a"), jointly("k", 1, "b")...), jointly("k", -2, "a", "b"),
				Answer{Limit: "b", Decision: bucket.Decision{Allowed: true, Remaining: 5}}, []int64{18, 5, 3}},
		} {
			n := jointCluster(t, Config{Peers: newPeers()})
			n.all(t.Context(), c.before)
			answers := n.all(t.Context(), c.checks)
			for _, a := range answers {
				if a != answers[0] {
					t.Errorf("%s: the parts have different answers: %+v", c.name, answers)
				}
			}
			got := answers[0]
			if got.Limit != c.want.Limit || got.Allowed != c.want.Allowed || got.Remaining != c.want.Remaining ||
				got.RetryAfter != c.want.RetryAfter || got.Err != nil {
				t.Errorf("%s: %+v, want %+v", c.name, got, c.want)
			}
			if lefts := n.lefts(t, "k", "a", "b", "c"); !slices.Equal(lefts, c.lefts) {
				t.Errorf("%s: %v are left, want %v", c.name, lefts, c.lefts)
			}
		}
	})
}

func TestJointCheckOfAnUndefinedLimit(t *testing.T) {
	n := jointCluster(t, Config{Peers: newPeers()})
	for _, cost := range []int64{1, 0, -1} {
		n.all(t.Context(), jointly("k", 1, "a"))
		if a := n.all(t.Context(), jointly("k", cost, "a", "apo"))[0]; a.Err == nil {
			t.Errorf("cost %d: %+v, want an error", cost, a)
		}
	}
	if left := n.lefts(t, "k", "a"); left[0] != 17 {
		t.Errorf("%d left, want 17", left[0])
	}
}

// The checks of one bucket are decided in the order that they have in the call.
func TestJointChecksKeepTheOrder(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		n := jointCluster(t, Config{Peers: newPeers()})
		unnamed := slices.Concat(
			[]Check{{Key: "d", Cost: 8}}, jointly("d", 1, "default", "a"), []Check{{Key: "d", Cost: 2}, {Key: "d", Cost: 1}},
		)
		if got := n.all(t.Context(), unnamed); !got[0].Allowed || !got[1].Allowed || got[3].Allowed || !got[4].Allowed {
			t.Errorf("by name and without: %+v", got)
		}
		checks := slices.Concat(
			jointly("k", 4, "b"), jointly("k", 1, "a", "b"), jointly("k", 1, "a", "b"),
			jointly("l", 1, "a", "b"), jointly("k", 18, "a"), jointly("k", 19, "a"),
		)
		var got []bool
		for i, a := range n.all(t.Context(), checks) {
			if !checks[i].Joint {
				got = append(got, a.Allowed)
			}
		}
		if want := []bool{true, true, false, true, true, false}; !slices.Equal(got, want) {
			t.Errorf("allowed %v, want %v", got, want)
		}
	})
}

// If many joint checks come at the same time, as many are allowed as the tightest limit has tokens, and no
// token is lost.
func TestJointChecksAtOnce(t *testing.T) {
	p := newPeers()
	for _, id := range []string{"b", "c"} {
		p.set(id, New(Config{ID: id, Store: Memory(bucket.New(bucket.Config{Shards: ring.Partitions}))}).Take)
	}
	n := jointCluster(t, Config{Peers: p, Budget: time.Minute}, "b", "c")
	for _, key := range []string{"k1", "k2", "k3", "k4", "k5", "k6"} {
		var allowed atomic.Int64
		var asking sync.WaitGroup
		for range 100 {
			asking.Go(func() {
				if n.all(t.Context(), jointly(key, 1, "a", "b"))[0].Allowed {
					allowed.Add(1)
				}
			})
		}
		asking.Wait()
		if lefts := n.lefts(t, key, "a", "b"); allowed.Load() != 5 || !slices.Equal(lefts, []int64{15, 0}) {
			t.Errorf("%d allowed and %v left, want 5 and [15 0]", allowed.Load(), lefts)
		}
	}
}

// The model is as simple as possible: a number for each limit. A joint check is subtracted from all its
// numbers if all of them suffice.
func TestJointChecksAgainstAModel(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := testseed.Rand(t)
		names, bursts := []string{"a", "b", "c"}, []int64{20, 5, 3}
		n := jointCluster(t, Config{Peers: newPeers()})
		for k := range 200 {
			key, left := fmt.Sprint(k), slices.Clone(bursts)
			for range 20 {
				picked := r.Perm(3)[:1+r.IntN(3)]
				cost := int64(r.IntN(5) - 1)
				var limits []string
				fits := true
				for _, i := range picked {
					limits = append(limits, names[i])
					fits = fits && left[i] >= cost
				}
				if got := n.all(t.Context(), jointly(key, cost, limits...))[0]; got.Allowed != fits {
					t.Fatalf("%v for %d with %v left: %+v", limits, cost, left, got)
				}
				for _, i := range picked {
					if fits {
						left[i] = min(left[i]-cost, bursts[i])
					}
				}
			}
			if lefts := n.lefts(t, key, names...); !slices.Equal(lefts, left) {
				t.Fatalf("%v left, want %v", lefts, left)
			}
		}
	})
}
