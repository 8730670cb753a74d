//go:build long

package cluster

import (
	"fmt"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/tokenring/tokenring/test/internal/fixture"
	"github.com/tokenring/tokenring/test/support/harness"
	"github.com/tokenring/tokenring/test/support/redistest"
	"github.com/tokenring/tokenring/test/support/wait"
	"github.com/tokenring/tokenring/transport/client"
)

// Operations that time out at a stalled owner or Redis count once when it is back.
func TestLateOperationsCountOnce(t *testing.T) {
	flags := []string{"--forward-timeout", "400ms", "--envoy-config", fixture.LimitsFile(t, fixture.UsageRules)}
	t.Run("cluster", func(t *testing.T) {
		c := harness.Start(t, harness.Config{Nodes: 2, Limits: onceLimits, Flags: flags})
		c.WaitSettled(true)
		callDuringStall(t, c.Nodes()[0], c.Nodes()[1].Stop, c.Nodes()[1].Continue)
	})
	t.Run("redis", func(t *testing.T) {
		redis := redistest.Start(t)
		c := harness.Start(t, harness.Config{Nodes: 1, Limits: onceLimits, Flags: append(flags, "--backend", "redis", "--redis-url", redis.URL())})
		callDuringStall(t, c.Nodes()[0], redis.Pause, redis.Resume)
	})
}

func callDuringStall(t *testing.T, n *harness.Node, stall, resume func()) {
	hits := func(key string, addend int) string {
		body := fmt.Appendf(nil, `{"domain":"shop","descriptors":[{"entries":[{"key":"user","value":%q}],"hitsAddend":%d}]}`, key, addend)
		reply, err := harness.Do(fixture.InTime(t), "POST", "http://"+n.HTTP+"/json", body, nil)
		return fmt.Sprint(string(reply.Body), err)
	}
	keys := strings.Split("abcdefghijklmnop", "")
	for _, key := range keys {
		fixture.MustCheck(t, n, harness.Check{Limit: "quota", Key: key, Charge: true}, 500)
	}
	stall()
	var calls sync.WaitGroup
	for _, key := range keys {
		calls.Go(func() { fixture.MustCheck(t, n, harness.Check{Limit: "quota", Key: key, Charge: true}, 100) })
		calls.Go(func() { fixture.MustCheck(t, n, harness.Check{Limit: "quota", Key: key}, -7) })
		calls.Go(func() { fixture.MustCheck(t, n, harness.Check{Limit: "local", Key: key}, 30) })
		calls.Go(func() { hits(key, 10) })
	}
	calls.Wait()
	wait.For(t, harness.Slow, "owed operations", func() bool { return n.Metric("tokenring_owed_operations") > 0 })
	resume()
	wait.For(t, harness.Slow, "all to be confirmed", func() bool { return n.Metric("tokenring_owed_operations") == 0 })
	for _, key := range keys {
		quota, local := fixture.MustCheck(t, n, harness.Check{Limit: "quota", Key: key}, 0), fixture.MustCheck(t, n, harness.Check{Limit: "local", Key: key}, 0)
		if envoy := hits(key, 0); quota.Used != 593 || local.Remaining != 970 || !strings.Contains(envoy, `"limitRemaining":40,`) {
			t.Errorf("%+v, %+v, %s: want 593 used, 970 and 40 remaining", quota, local, envoy)
		}
	}
}

// The Go client goes on with other nodes while the owner stalls, and sends them no charge or take of a quota again.
func TestGoClientCountsOnce(t *testing.T) {
	c := harness.Start(t, harness.Config{Nodes: 3, Hasty: true, Limits: onceLimits})
	c.WaitSettled(true)
	cl, owner := goClient(t, 2*time.Second, c.Nodes()...), c.Nodes()[0]
	var keys []string
	for i := 0; len(keys) < 16; i++ {
		if a, err := cl.Allow(fixture.InTime(t), "quota", fmt.Sprint(i)); err != nil {
			t.Fatal(err)
		} else if a.Node == owner.ID && !a.Degraded {
			keys = append(keys, a.Key)
		}
	}
	owner.Stop()
	var calls sync.WaitGroup
	for _, key := range keys {
		for _, check := range []client.Check{{Limit: "quota", Key: key, Cost: 100, Charge: true}, {Limit: "quota", Key: key, Cost: 10}} {
			calls.Go(func() {
				if a, err := cl.Check(fixture.InTime(t), check); err != nil || !a.Allowed {
					t.Errorf("%+v: %+v, %v", check, a, err)
				}
			})
		}
	}
	calls.Wait()
	owner.Continue()
	for _, key := range keys {
		var used int64
		wait.For(t, harness.Slow, "the charge of key "+key, func() bool {
			owed := slices.ContainsFunc(c.Nodes(), func(n *harness.Node) bool { return n.Metric("tokenring_owed_operations") > 0 })
			used = fixture.MustCheck(t, owner, harness.Check{Limit: "quota", Key: key}, 0).Used
			return !owed && used > 100
		})
		if used != 101 && used != 111 { // a take that the policy allow has answered need not count
			t.Errorf("key %s has used %d tokens, want 101 or 111", key, used)
		}
	}
}
