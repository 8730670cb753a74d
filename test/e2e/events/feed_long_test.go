//go:build linux && long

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

	"github.com/tokenring/tokenring/bucket"
	"github.com/tokenring/tokenring/test/support/harness"
	"github.com/tokenring/tokenring/test/support/wait"
)

func TestEachCrossingIsOneEvent(t *testing.T) {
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
		got = append(got, decode[event](t, scanner.Text()))
		if len(got) == len(want) {
			_ = follow.Process.Signal(os.Interrupt) // Wait reports what has become of it
		}
	}
	if expectTally(t, got, want...); follow.Wait() != nil {
		t.Errorf("events --follow: %v", follow.ProcessState)
	}
}

func TestEventsAcrossRestartsAndCrashes(t *testing.T) {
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

func TestRestartsRepeatNoThreshold(t *testing.T) {
	c := harness.Start(t, harness.Config{Nodes: 2, Limits: quotasFile, Data: true, Flags: patient})
	nodes, want := c.Nodes(), []string{}
	useAll := func(cost int64) {
		for i := range 20 {
			send(t, nodes[i%2:], 1, harness.Check{Limit: "hidden", Key: fmt.Sprint(i), Cost: &cost})
		}
	}
	for i := range 20 {
		want = append(want, "threshold hidden "+bucket.Digest(fmt.Sprint(i))+" 80% of 100: 1")
	}
	useAll(80)
	for _, stop := range []func(*harness.Node){(*harness.Node).Leave, (*harness.Node).Kill} {
		for _, n := range nodes {
			stop(n)
		}
		for _, n := range nodes {
			n.Restart()
		}
		c.WaitSettled(true)
		useAll(1)
		expectTally(t, read(t, nodes[0], "type=threshold").Events, want...)
	}
}
