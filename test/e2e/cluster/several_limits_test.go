package cluster

import (
	"context"
	"fmt"
	"sync"
	"sync/atomic"
	"testing"

	"github.com/tokenring/tokenring/test/internal/fixture"
	"github.com/tokenring/tokenring/test/support/harness"
	"github.com/tokenring/tokenring/test/support/wait"
)

const jointLimits = `limits:
  - {name: large, rate: 0, burst: 100000, on_failure: deny}
  - {name: small, rate: 0, burst: 7, on_failure: deny}
  - {name: twenty, rate: 0, burst: 20, on_failure: deny}
`

// 100 checks at once need two limits each, whose buckets may lie on different nodes. As many are allowed as
// the tighter limit has tokens, and the other limit loses just as many.
func TestSeveralLimitsAtOnce(t *testing.T) {
	c := harness.Start(t, harness.Config{Nodes: 3, Limits: jointLimits})
	const rounds = 50
	for round := range rounds {
		key := fmt.Sprint(round)
		var allowed atomic.Int64
		var asking sync.WaitGroup
		for i := range 100 {
			asking.Go(func() {
				a, err := c.Nodes()[i%3].Check(fixture.InTime(t), harness.Check{Limits: []string{"twenty", "small"}, Key: key})
				if err != nil || a.Degraded || !a.Allowed && a.Limit != "small" {
					t.Errorf("%+v, %v", a, err)
				}
				if a.Allowed {
					allowed.Add(1)
				}
			})
		}
		asking.Wait()
		if left := tokens(t, c.Nodes()[0], "twenty", key); allowed.Load() != 7 || left != 13 {
			t.Errorf("round %d: %d allowed and %d of 20 left, want 7 and 13", round, allowed.Load(), left)
		}
	}
	t.Logf("%d rounds, exactly 7 of 100 each", rounds)
}

// tokens returns how many tokens a bucket has left.
func tokens(t *testing.T, n *harness.Node, limit, key string) int64 {
	t.Helper()
	return fixture.Peek(t, n, limit, key).Remaining
}

// Many checks need two limits, and the owner of one bucket stalls and is killed. The bucket of the other limit has
// then lost exactly as many tokens as checks were allowed: it got back the tokens of denied checks.
//
// The limit that fails is a quota. Its takes are not repeated at the next owner, so those in flight are denied
// whether the timeout or the failover comes first.
func TestSeveralLimitsWhoseHolderDies(t *testing.T) {
	c := harness.Start(t, harness.Config{Nodes: 3, Limits: jointLimits + "  - {name: quota, quota: 100000/876000h, on_failure: deny}\n"})
	c.WaitSettled(true)
	nodes := c.Nodes()
	key := keyHeldBy(t, nodes[0], map[string]string{"large": nodes[0].ID, "quota": nodes[1].ID})
	var allowed, denied atomic.Int64
	var asking sync.WaitGroup
	defer asking.Wait()
	ctx, stop := context.WithCancel(t.Context())
	defer stop()
	for i := range 16 {
		asking.Go(func() {
			for ctx.Err() == nil {
				switch a, err := nodes[i%2*2].Check(fixture.InTime(t), harness.Check{Limits: []string{"large", "quota"}, Key: key}); {
				case err != nil:
					t.Errorf("a check failed: %v", err)
					return
				case a.Allowed:
					allowed.Add(1)
				case a.Limit == "quota":
					denied.Add(1)
				default:
					t.Errorf("denied by %+v, want quota", a)
					return
				}
			}
		})
	}
	allowMore := func(what string) {
		t.Helper()
		from := allowed.Load()
		wait.For(t, harness.Slow, what, func() bool { return allowed.Load() >= from+500 })
	}
	allowMore("checks that are allowed")
	nodes[1].Stop()
	wait.For(t, harness.Slow, "a check that is denied", func() bool { return denied.Load() > 0 })
	nodes[1].Kill()
	allowMore("checks that are allowed after the death")
	stop()
	asking.Wait()
	t.Logf("%d allowed, %d denied", allowed.Load(), denied.Load())
	// Tokens that could not be given back in time are given back soon after.
	want := 100_000 - allowed.Load()
	wait.For(t, harness.Slow, fmt.Sprintf("%d tokens to be left", want), func() bool { return tokens(t, nodes[0], "large", key) == want })
}

// keyHeldBy returns a key whose buckets are held by the given nodes, which are named by limit.
func keyHeldBy(t *testing.T, asked *harness.Node, holders map[string]string) string {
	t.Helper()
	for i := range 1000 {
		key, fits := fmt.Sprint("key-", i), true
		for limit, id := range holders {
			a, err := asked.Check(fixture.InTime(t), harness.Check{Limit: limit, Key: key, Cost: new(int64(0))})
			if err != nil {
				t.Fatal(err)
			}
			fits = fits && a.Node == id && !a.Degraded
		}
		if fits {
			return key
		}
	}
	t.Fatal("no key is held as wanted")
	return ""
}
