package test

import (
	"fmt"
	"slices"
	"strings"
	"sync"
	"testing"

	"github.com/tokenring/tokenring/test/harness"
	"github.com/tokenring/tokenring/test/long"
	"github.com/tokenring/tokenring/test/redistest"
	"github.com/tokenring/tokenring/test/wait"
)

const onceLimits = "limits: [{name: quota, quota: 1000/876000h}, {name: local, rate: 0, burst: 1000, on_failure: local}]"

func mustCheck(t *testing.T, n *harness.Node, c harness.Check, cost int64) harness.Answer {
	t.Helper()
	c.Cost = &cost
	a, err := n.Check(inTime(t), c)
	if err != nil {
		t.Fatal(err)
	}
	return a
}

// Operations that time out at a stalled owner or Redis count once when it is back.
func TestLateOperationsCountOnce(t *testing.T) {
	long.Only(t)
	flags := []string{"--forward-timeout", "400ms", "--envoy-config", limitsFile(t, usageRules)}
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
		reply, err := harness.Do(inTime(t), "POST", "http://"+n.HTTP+"/json", body, nil)
		return fmt.Sprint(string(reply.Body), err)
	}
	keys := strings.Split("abcdefghijklmnop", "")
	for _, key := range keys {
		mustCheck(t, n, harness.Check{Limit: "quota", Key: key, Charge: true}, 500)
	}
	stall()
	var calls sync.WaitGroup
	for _, key := range keys {
		calls.Go(func() { mustCheck(t, n, harness.Check{Limit: "quota", Key: key, Charge: true}, 100) })
		calls.Go(func() { mustCheck(t, n, harness.Check{Limit: "quota", Key: key}, -7) })
		calls.Go(func() { mustCheck(t, n, harness.Check{Limit: "local", Key: key}, 30) })
		calls.Go(func() { hits(key, 10) })
	}
	calls.Wait()
	wait.For(t, harness.Slow, "owed operations", func() bool { return n.Metric("tokenring_owed_operations") > 0 })
	resume()
	wait.For(t, harness.Slow, "all to be confirmed", func() bool { return n.Metric("tokenring_owed_operations") == 0 })
	for _, key := range keys {
		quota, local := mustCheck(t, n, harness.Check{Limit: "quota", Key: key}, 0), mustCheck(t, n, harness.Check{Limit: "local", Key: key}, 0)
		if envoy := hits(key, 0); quota.Used != 593 || local.Remaining != 970 || !strings.Contains(envoy, `"limitRemaining":40,`) {
			t.Errorf("%+v, %+v, %s: want 593 used, 970 and 40 remaining", quota, local, envoy)
		}
	}
}

// One period names those of all quotas in a check, at every node.
func TestRefundNamesItsPeriod(t *testing.T) {
	c := harness.Start(t, harness.Config{Nodes: 2, Flags: patient, Limits: "limits: [{name: long, quota: 1000/876000h}, {name: short, quota: 2000/1s}]"})
	for _, n := range c.Nodes() {
		both, short := harness.Check{Limits: []string{"long", "short"}, Key: "k"}, harness.Check{Limit: "short", Key: "k"}
		estimate := mustCheck(t, n, both, 500)
		wait.For(t, harness.Slow, "the next period", func() bool { return mustCheck(t, n, short, 0).Period != estimate.Period })
		next := mustCheck(t, n, short, 300)
		both.Period = estimate.Period
		if a := mustCheck(t, n, both, -400); a.Limit != "long" || a.Used != estimate.Used-400 {
			t.Errorf("%+v after %+v: want 400 refunded to the long period", a, estimate)
		}
		if a := mustCheck(t, n, short, 0); a.Period == next.Period && a.Used != 300 {
			t.Errorf("%+v: want 300 used of the next period", a)
		}
	}
}

// All nodes are upgraded at once, and one goes on alone before the others bring their old directories.
func TestReleasedDirectoriesStartLate(t *testing.T) {
	long.Only(t)
	c := harness.New(t, harness.Config{
		Nodes: 3, Data: true, RESP: true, Limits: usageLimits, Flags: slices.Concat(patient, []string{"--envoy-config", limitsFile(t, usageRules)}),
	})
	nodes, u := c.Nodes(), &tally{t: t}
	for _, n := range nodes {
		n.Program = harness.Released(t, "e8f5857")
		n.Start()
	}
	c.WaitReady()
	c.WaitSettled(true)
	nodes[0].Operate("PUT", "/v1/limits/edited", `{"quota":"50/876000h"}`)
	u.round(nodes[0])
	for _, n := range nodes {
		n.BeginLeaving()
	}
	for _, n := range nodes {
		if err := n.Wait(); err != nil {
			t.Fatal(err)
		}
	}
	for _, n := range nodes {
		n.Program = ""
		n.Start()
		wait.For(t, harness.Slow, n.ID+" to be ready", n.Ready)
	}
	c.WaitSettled(true)
	u.round(nodes[0])
}
