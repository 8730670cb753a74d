//go:build linux

package events

import (
	"bufio"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/redis/go-redis/v9"

	"github.com/tokenring/tokenring/bucket"
	"github.com/tokenring/tokenring/test/support/harness"
	"github.com/tokenring/tokenring/test/support/long"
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

func TestEachCrossingIsOneEvent(t *testing.T) {
	long.Only(t)
	inBothBackends(t, func(t *testing.T, flags []string) {
		nodes := harness.Start(t, harness.Config{Nodes: 3, Limits: limitsFile, Flags: flags}).Nodes()
		var want []string
		crossed := func(who string, quota int, percents ...int) {
			for _, percent := range percents {
				want = append(want, fmt.Sprintf("threshold yearly %s %d%% of %d: 1", who, percent, quota))
			}
		}
		send(t, nodes, 90, harness.Check{Limit: "yearly", Key: "takes"})
		crossed("takes", 50, 80, 100)
		send(t, nodes, 9, harness.Check{Limit: "yearly", Key: "charges", Cost: new(int64(70)), Charge: true})
		crossed("charges", 50, 80, 100)
		send(t, nodes, 9, harness.Check{Limit: "yearly", Key: "big", Cost: new(int64(50))})
		crossed("big pro", 500, 80)
		send(t, nodes, 9, harness.Check{Limit: "yearly", Key: "boss", Plan: "staff", Cost: new(int64(50))})
		send(t, nodes, 9, harness.Check{Limit: "yearly", Key: "dry", DryRun: true, Cost: new(int64(50))})
		nodes[0].Command("key", "grant", "yearly", "takes", "50")
		send(t, nodes[:1], 30, harness.Check{Limit: "yearly", Key: "takes"})
		crossed("takes", 100, 80)
		nodes[0].Command("key", "ban", "yearly", "banned")
		nodes[0].Command("limits", "set", "yearly", "--key", "blocked", "--burst", "0")
		for _, key := range []string{"banned", "blocked"} {
			send(t, nodes[:1], 1, harness.Check{Limit: "yearly", Key: key, Cost: new(int64(45)), Charge: true})
			crossed(key, 50, 80)
		}

		// Checks that race for another limit must not cross with tokens that they give back.
		for i := range 30 {
			key, spent := fmt.Sprint("race-", i), int64(i%10)
			send(t, nodes, 1, harness.Check{Limit: "tight", Key: key, Cost: &spent})
			if send(t, nodes, 60, harness.Check{Limits: []string{"yearly", "tight"}, Key: key}) >= 40 {
				crossed(key, 50, 80)
			}
		}
		expectTally(t, read(t, nodes[1], "type=threshold").Events, want...)
	})
}

// The command follows through one node, and a consumer through all in turn.
func TestFollowingWhileNodesJoin(t *testing.T) {
	long.Only(t)
	c := harness.Start(t, harness.Config{Nodes: 2, Limits: limitsFile, Flags: patient})
	follow := exec.CommandContext(t.Context(), harness.Binary(t), "events", "yearly", "--type", "threshold", "--follow", "-o", "json", "--admin", c.Nodes()[0].Admin)
	lines, err := follow.StdoutPipe()
	if err == nil {
		err = follow.Start()
	}
	if err != nil {
		t.Fatal(err)
	}
	var want []string
	var got []event
	cursor := ""
	poll := func(n *harness.Node) bool {
		p := read(t, n, "type=threshold&page_size=7&cursor="+cursor)
		got, cursor = append(got, p.Events...), p.NextCursor
		return p.More
	}
	serving := c.Nodes()
	for range 2 {
		joining := c.Add()
		joining.Start()
		var joined atomic.Bool
		go func() {
			_ = wait.Until(harness.Slow, func() bool { return len(joining.Active()) > len(serving) })
			joined.Store(true)
		}()
		for after := 0; after < 20; {
			via := serving
			if joined.Load() {
				via, after = c.Nodes(), after+1
			}
			key := fmt.Sprint("key-", len(want))
			send(t, via, 4, harness.Check{Limit: "yearly", Key: key, Cost: new(int64(10))})
			want = append(want, "threshold yearly "+key+" 80% of 50: 1")
			poll(via[len(want)%len(via)])
		}
		serving = c.Nodes()
	}
	c.WaitSettled(true)
	for poll(serving[0]) {
	}
	expectTally(t, got, want...)
	defer time.AfterFunc(harness.Slow, func() { _ = follow.Process.Kill() }).Stop()
	got = nil
	for scanner := bufio.NewScanner(lines); scanner.Scan(); {
		if got = append(got, decode[event](t, scanner.Text())); len(got) == len(want) {
			_ = follow.Process.Signal(os.Interrupt) // Wait reports what has become of it
		}
	}
	if expectTally(t, got, want...); follow.Wait() != nil {
		t.Errorf("events --follow: %v", follow.ProcessState)
	}
}

func TestEventsAcrossRestartsAndCrashes(t *testing.T) {
	long.Only(t)
	c := harness.Start(t, harness.Config{Nodes: 3, Limits: limitsFile, Data: true, Flags: patient})
	nodes := c.Nodes()
	send(t, nodes, 50, harness.Check{Limit: "api", Key: "sk-readable"})
	before := read(t, nodes[0], "")
	nodes[0].Command("limits", "set", "api", "--secret")
	for _, n := range nodes {
		wait.For(t, harness.Slow, "the edit to arrive", func() bool { return strings.Contains(n.Command("limits", "get", "api"), "secret") })
	}
	for _, n := range nodes {
		n.Leave()
		if file, err := os.ReadFile(filepath.Join(n.Data, "events")); err != nil || strings.Contains(string(file), "sk-readable") {
			t.Errorf("the events of %s have a key of a secret limit, or %v", n.ID, err)
		}
	}
	for _, n := range nodes {
		n.Restart()
	}
	c.WaitSettled(true)
	after := read(t, nodes[1], "")
	expectTally(t, after.Events, "denied api "+bucket.Digest("sk-readable")+" exhausted: 30")
	same := func(a, b event) bool { return a.ID == b.ID && a.Time.Equal(b.Time) && a.Parameters == b.Parameters }
	lost := slices.ContainsFunc(before.Events, func(e event) bool {
		return !slices.ContainsFunc(after.Events, func(f event) bool { return same(e, f) })
	})
	if next := read(t, nodes[2], "cursor="+before.NextCursor); lost || !after.Complete || !next.Complete || len(next.Events) > 0 {
		t.Errorf("before the restart %+v, after it %+v, and with the cursor %+v", before, after, next)
	}
	expectOutput(t, nodes[0], "events", 0, "exhausted (rate 0, burst 20)")

	nodes[2].Kill()
	expectOutput(t, nodes[0], "events", 2, nodes[2].ID)
	nodes[2].Restart()
	c.WaitSettled(true)
	for _, n := range nodes {
		wait.For(t, harness.Slow, "gossip to drop the crashed run", func() bool {
			p := read(t, n, "")
			if p.Complete {
				t.Fatalf("%s says that the feed is complete", n.ID)
			}
			return p.Gaps[0].Reason == "departed"
		})
	}
	expectOutput(t, nodes[2], "events", 2, "events of "+nodes[2].ID+" from before")
	expectOutput(t, nodes[0], "key show api sk-readable", 0, "Incomplete: events of "+nodes[2].ID)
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

func TestEventsBesideAnOldNode(t *testing.T) {
	long.Only(t)
	release := harness.Released(t, "56d3547")
	c := harness.New(t, harness.Config{Nodes: 2, Flags: patient, Limits: "limits: [{name: q, quota: 20/876000h}]"})
	n, old := c.Nodes()[0], c.Nodes()[1]
	old.Program = release
	old.Start()
	n.Start()
	c.WaitSettled(true)
	send(t, c.Nodes()[:1], 30, harness.Check{Limit: "q", Key: "ann"})
	expectOutput(t, n, "events", 2, "denied 10 times", old.ID+": its version is too old")
	expectOutput(t, n, "limits suggest q", 2, old.ID+": its version is too old")
	expectOutput(t, n, "top q --by checks", 0, "ann", old.ID+" are missing: its version is too old")
	expectOutput(t, n, "limits set q --notify-at 80", 1, "upgrade "+old.ID)
	expectOutput(t, old, "key show q ann", 0, "0 of 20 left")
	for _, line := range []string{"events", "limits suggest q", "top q --by checks", "key ban q ann"} {
		expectOutput(t, old, line, 1, "is too old")
	}
	old.Leave()
	wait.For(t, harness.Slow, "notify_at to be accepted", func() bool {
		_, code := run(t, harness.Binary(t), n, "limits", "set", "q", "--notify-at", "80")
		return code == 0
	})
	if out, code := run(t, release, n, "limits", "set", "q", "--quota", "30/876000h"); code == 0 || !strings.Contains(out, "would remove notify_at") {
		t.Errorf("the released CLI: exit code %d, %s", code, out)
	}
	expectOutput(t, n, "limits set q --quota 30/876000h", 0, "notify_at: [80]")
}
