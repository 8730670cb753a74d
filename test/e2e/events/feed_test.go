//go:build linux

package events

import (
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/redis/go-redis/v9"

	"github.com/tokenring/tokenring/bucket"
	"github.com/tokenring/tokenring/test/support/harness"
	"github.com/tokenring/tokenring/test/support/redistest"
	"github.com/tokenring/tokenring/test/support/wait"
)

const limitsFile = `limits:
- {name: api, rate: 0, burst: 20}
- {name: trial, rate: 0, burst: 2, shadow: true, lockout: 1h}
- {name: login, window: 3/1h, lockout: 2h, secret: true}
- {name: slots, concurrent: 2, hold: 1h}
- {name: tight, rate: 0, burst: 45}
- {name: closed, rate: 0, burst: 1000, on_failure: deny}
- name: yearly
  quota: 50/876000h
  notify_at: [80, 100]
  plans: {pro: {quota: 500/876000h}, staff: {unlimited: true}}
  overrides: [{key: big, plan: pro}]
`

func TestEveryKindOfDenial(t *testing.T) {
	inBothBackends(t, func(t *testing.T, flags []string) {
		c := harness.Start(t, harness.Config{Nodes: 3, Limits: limitsFile, RESP: true, Flags: append([]string{"--log-events", "locked"}, flags...)})
		nodes := c.Nodes()
		send(t, nodes, 100, harness.Check{Limit: "api", Key: "ann"})
		send(t, nodes, 3, harness.Check{Limit: "api", Key: "ann", DryRun: true})
		send(t, nodes, 3, harness.Check{Limit: "api", Key: "ann", Cost: new(int64(0))})
		send(t, nodes, 2, harness.Check{Limit: "api", Key: "bob", Cost: new(int64(21))})
		send(t, nodes, 4, harness.Check{Limits: []string{"slots", "api"}, Key: "ann"})
		send(t, nodes, 5, harness.Check{Limit: "trial", Key: "ann"})
		send(t, nodes, 5, harness.Check{Limit: "slots", Key: "bob"})
		send(t, nodes, 60, harness.Check{Limit: "login", Key: "hunter2"})
		nodes[0].Command("key", "ban", "api", "203.0.113.0/24")
		send(t, nodes[:1], 6, harness.Check{Limit: "api", Key: "203.0.113.7"})
		client := redis.NewClient(&redis.Options{Addr: nodes[1].RESP, ReadTimeout: harness.Slow})
		defer client.Close()
		for range 3 {
			if err := client.Do(t.Context(), "CL.THROTTLE", "cell", 0, 1, 3600).Err(); err != nil {
				t.Fatal(err)
			}
		}
		digest := bucket.Digest("hunter2")
		for _, n := range nodes {
			p := read(t, n, "limit=&key=&type=&since=&cursor=")
			expectTally(t, p.Events, "denied api ann exhausted: 84", "denied api bob too_large: 2", "denied api 203.0.113.7 banned: 6",
				"denied trial ann exhausted shadow: 3", "denied slots bob exhausted: 3", "denied inline cell exhausted: 2",
				"denied login "+digest+" locked: 57", "locked login "+digest+": 1")
			if !p.Complete || len(p.Events) > 18 {
				t.Errorf("%s has %d events and the gaps %v, expected at most one for each node and kind", n.ID, len(p.Events), p.Gaps)
			}
		}
		for _, query := range []string{"key=hunter2", "limit=login&key=hunter2", "key=" + digest} {
			if p := read(t, nodes[2], query+"&type=locked"); len(p.Events) != 1 || p.Events[0].Until.Sub(p.Events[0].Time).Round(time.Minute) != 2*time.Hour {
				t.Errorf("%s: %+v, expected a lock of two hours", query, p.Events)
			}
		}
		logs := func() string { return nodes[0].Log() + nodes[1].Log() + nodes[2].Log() }
		wait.For(t, harness.Slow, "the lock to be logged", func() bool { return strings.Contains(logs(), "msg=event") })
		if log := logs(); strings.Count(log, "msg=event") != 1 || !strings.Contains(log, "key="+digest) || strings.Contains(log, "hunter2") {
			t.Errorf("expected one event with a digest in the logs:\n%s", log)
		}
		expectOutput(t, nodes[0], "top api --by checks", 0, "ann", " 104\n")
	})
}

// A node that cannot reach Redis denies by its failure policy, and owes a charge.
func TestEventsOfAnOutage(t *testing.T) {
	server := redistest.Start(t)
	flags := []string{"--backend", "redis", "--redis-url", server.URL(), "--forward-timeout", "2s"}
	nodes := harness.Start(t, harness.Config{Nodes: 1, Limits: limitsFile, Flags: flags}).Nodes()
	server.Kill()
	wait.For(t, harness.Slow, "the node to stop sending", func() bool {
		return send(t, nodes, 1, harness.Check{Limit: "closed", Key: "ann"}) == 0 && nodes[0].Metric(`tokenring_degraded_total{limit="closed",policy="deny"}`) >= 10
	})
	send(t, nodes, 1, harness.Check{Limit: "yearly", Key: "owed", Cost: new(int64(45)), Charge: true})
	server.Restart()
	wait.For(t, harness.Slow, "the charge to be delivered", func() bool { return nodes[0].Metric("tokenring_owed_operations") == 0 })
	expectTally(t, read(t, nodes[0], "").Events, "denied closed ann degraded: 10", "threshold yearly owed 80% of 50: 1")
}

func TestEventsTurnedOff(t *testing.T) {
	c := harness.New(t, harness.Config{Nodes: 1, Limits: limitsFile, Data: true})
	nodes := c.Nodes()
	nodes[0].Start("--events", "0", "--log-events", "threshold", "--log-level", "error")
	c.WaitReady()
	send(t, nodes, 60, harness.Check{Limit: "yearly", Key: "ann"})
	expectOutput(t, nodes[0], "events", 2, "No events", "--events 0")
	wait.For(t, harness.Slow, "both thresholds to be logged", func() bool { return strings.Count(nodes[0].Log(), "type=threshold") == 2 })
	nodes[0].Leave()
	nodes[0].Restart("--events", "24h")
	c.WaitReady()
	expectOutput(t, nodes[0], "events", 2, "because the node left")
}

func TestALostFileOfEventsIsAGap(t *testing.T) {
	c := harness.Start(t, harness.Config{Nodes: 1, Data: true})
	n := c.Nodes()[0]
	expectOutput(t, n, "events", 0)
	n.Leave()
	if err := os.Truncate(filepath.Join(n.Data, "events"), 0); err != nil {
		t.Fatal(err)
	}
	n.Restart()
	c.WaitReady()
	expectOutput(t, n, "events", 2, "because the node left")
}
