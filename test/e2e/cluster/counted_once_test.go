package cluster

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"os/exec"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/tokenring/tokenring/bucket"
	"github.com/tokenring/tokenring/test/support/harness"
	"github.com/tokenring/tokenring/test/support/long"
	"github.com/tokenring/tokenring/test/support/redistest"
	"github.com/tokenring/tokenring/test/support/wait"
	"github.com/tokenring/tokenring/transport/client"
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

// The Go client goes on with other nodes while the owner stalls, and sends them no charge or take of a quota again.
func TestGoClientCountsOnce(t *testing.T) {
	long.Only(t)
	c := harness.Start(t, harness.Config{Nodes: 3, Hasty: true, Limits: onceLimits})
	c.WaitSettled(true)
	cl, owner := goClient(t, 2*time.Second, c.Nodes()...), c.Nodes()[0]
	var keys []string
	for i := 0; len(keys) < 16; i++ {
		if a, err := cl.Allow(inTime(t), "quota", fmt.Sprint(i)); err != nil {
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
				if a, err := cl.Check(inTime(t), check); err != nil || !a.Allowed {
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
			used = mustCheck(t, owner, harness.Check{Limit: "quota", Key: key}, 0).Used
			return !owed && used > 100
		})
		if used != 101 && used != 111 { // a take that the policy allow has answered need not count
			t.Errorf("key %s has used %d tokens, want 101 or 111", key, used)
		}
	}
}

// goClient returns a started client that fails if no node answers.
func goClient(t *testing.T, timeout time.Duration, nodes ...*harness.Node) *client.Client {
	t.Helper()
	config := client.Config{Timeout: timeout, OnFailure: client.Fail}
	for _, n := range nodes {
		config.Addrs = append(config.Addrs, n.GRPC)
	}
	cl, err := client.New(config)
	if err != nil {
		t.Fatal(err)
	}
	cl.Start()
	t.Cleanup(func() { cl.Close(context.Background()) })
	return cl
}

// Each way to call a node returns the period of a quota, takes it in a refund, and refuses a text that is none.
func TestPeriodThroughEachCaller(t *testing.T) {
	n := harness.Start(t, harness.Config{Nodes: 1, Limits: onceLimits}).Nodes()[0]
	cl := goClient(t, harness.Slow, n)
	for key, call := range map[string]func(key string, cost int64, period string) (harness.Answer, error){
		"http": func(key string, cost int64, period string) (harness.Answer, error) {
			return n.Check(inTime(t), harness.Check{Limit: "quota", Key: key, Cost: &cost, Period: period})
		},
		"grpc": func(key string, cost int64, period string) (harness.Answer, error) {
			a, err := cl.Check(inTime(t), client.Check{Limit: "quota", Key: key, Cost: cost, Period: period})
			return harness.Answer{Used: a.Used, Period: a.Period}, err
		},
		"command": func(key string, cost int64, period string) (a harness.Answer, err error) {
			out, _ := exec.Command(harness.Binary(t), "check", key, "--addr", n.HTTP, "--limit", "quota",
				fmt.Sprint("--cost=", cost), "--period", period, "-o", "json").CombinedOutput()
			if json.Unmarshal(out, &a) != nil || a.Error != nil {
				err = errors.New(string(out))
			}
			return a, err
		},
	} {
		estimate, err := call(key, 500, "")
		if err != nil || estimate.Used != 500 || estimate.Period == "" {
			t.Fatalf("%s: %+v, %v, want 500 used and a period", key, estimate, err)
		}
		other := bucket.PeriodID(time.Date(2100, 1, 1, 0, 0, 0, 0, time.UTC).UnixNano()).String()
		for _, c := range []struct {
			cost        int64
			period, err string
			used        int64
		}{
			{-100, other, "", 500},
			{-100, "2026-12", "is not the id of a period", 0},
			{-100, estimate.Period + strings.Repeat("z", 100), "is not the id of a period", 0},
			{100, estimate.Period, "only a refund can name a period", 0},
			{-100, estimate.Period, "", 400},
		} {
			if a, err := call(key, c.cost, c.period); a.Used != c.used || (err != nil) != (c.err != "") || !strings.Contains(fmt.Sprint(err), c.err) {
				t.Errorf("%s: cost %d in %.20q: %d used, error %v, want %d and %q", key, c.cost, c.period, a.Used, err, c.used, c.err)
			}
		}
	}
}

// One period names those of all quotas in a check, at every node.
func TestRefundNamesItsPeriod(t *testing.T) {
	c := harness.Start(t, harness.Config{Nodes: 2, Limits: "limits: [{name: long, quota: 1000/876000h}, {name: short, quota: 2000/1s}]"})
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
		Nodes: 3, Data: true, RESP: true, Limits: usageLimits, Flags: []string{"--envoy-config", limitsFile(t, usageRules)},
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
