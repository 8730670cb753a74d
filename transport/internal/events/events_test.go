package events

import (
	"bytes"
	"fmt"
	"slices"
	"strconv"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/tokenring/tokenring/bucket"
	"github.com/tokenring/tokenring/node"
	"github.com/tokenring/tokenring/test/support/alloc"
	"github.com/tokenring/tokenring/test/support/long"
	"github.com/tokenring/tokenring/test/support/testseed"
)

func TestDenialsAreFoldedAndExpire(t *testing.T) {
	inCluster(t, 1, MaxBytes, func(c *cluster) {
		for range 15 {
			deny(c.nodes[0], "api", "ann")
			c.expect(Query{Keys: []string{"nobody"}}, "")
			c.read(Query{Newest: true})
			c.read(Query{Types: []Type{Threshold}})
			time.Sleep(time.Minute)
		}
		stale := c.expect(Query{}, "ann:10 ann:5")
		time.Sleep(time.Hour)
		deny(c.nodes[0], "other", "bob")
		c.expect(Query{Since: time.Now().Add(-62 * time.Minute)}, "ann:5 bob:1")
		c.expect(Query{Limit: "api", Newest: true}, "ann:5 ann:10")
		time.Sleep(23*time.Hour + time.Minute)
		current := c.expect(Query{}, "bob:1")
		time.Sleep(2 * time.Hour)
		c.expect(Query{Cursor: current}, "")
		c.expect(Query{Cursor: c.expect(Query{Cursor: stale}, "!expired")}, "")
		c.nodes[0].mu.Lock() // the log expires its events in the background
		defer c.nodes[0].mu.Unlock()
		if s := c.nodes[0].store; s.pools[0].bytes != 0 || len(s.streams)+len(s.open.records) > 0 {
			t.Errorf("%d bytes, %d limits and %d keys are left", s.pools[0].bytes, len(s.streams), len(s.open.records))
		}
	})
}

// This test needs the real clock, which moves while a call waits for the lock.
func TestParallelDenialsAreFolded(t *testing.T) {
	c := &cluster{t: t, bytes: MaxBytes}
	c.setLimits(limitsFile)
	l := c.start("node-0", nil)
	var callers sync.WaitGroup
	for range 16 {
		callers.Go(func() {
			for range 20_000 {
				deny(l, "api", "ann")
			}
		})
	}
	callers.Wait()
	c.expect(Query{}, "ann:320000")
}

// Two consumers poll any node at their own pace, while nodes join, stall, and restart with their data.
func TestFollowersMissAndRepeatNothing(t *testing.T) {
	r := testseed.Rand(t)
	inCluster(t, 2, MaxBytes, func(c *cluster) {
		var cursors [2]string
		seen, got, want := [2]map[string]bool{{}, {}}, [2]map[string]int64{{}, {}}, map[string]int64{}
		poll := func(i int, via *Log) bool {
			page, err := via.Read(c.t.Context(), Query{Cursor: cursors[i], Most: 1 + r.IntN(30)})
			if err != nil || slices.ContainsFunc(page.Gaps, func(g Gap) bool { return g.Reason != Unreachable }) {
				t.Fatal(page.Gaps, err)
			}
			for _, e := range page.Events {
				if seen[i][e.ID] {
					t.Fatalf("%+v is repeated", e)
				}
				seen[i][e.ID] = true
				got[i][string(e.Type)+e.Key] += max(e.Count, 1)
			}
			cursors[i] = page.NextCursor
			return page.More
		}
		for step := range 6000 {
			l, key := c.nodes[r.IntN(len(c.nodes))], strconv.Itoa(r.IntN(20))
			switch n := r.IntN(1000); {
			case n < 2 && len(c.nodes) < 6:
				c.start(fmt.Sprint("joined-", step), nil)
			case n < 6:
				c.stop(l)
				c.start(l.config.Node, l.Save())
			case n < 20:
				c.stalled[l] = !c.stalled[l]
			case n < 30:
				poll(0, l)
			case n < 130:
				poll(1, l)
			case n < 200:
				c.cross(l, key)
				want["threshold"+key]++
			default:
				deny(l, "api", key)
				want["denied"+key]++
			}
			time.Sleep(time.Duration(r.IntN(400)) * time.Millisecond)
		}
		clear(c.stalled)
		time.Sleep(10 * time.Minute)
		for i := range cursors {
			for poll(i, c.nodes[0]) {
			}
			if fmt.Sprint(got[i]) != fmt.Sprint(want) {
				t.Errorf("consumer %d has\n%v, expected\n%v", i, got[i], want)
			}
		}
	})
}

func TestAFollowerDoesNotUnfoldDenials(t *testing.T) {
	inCluster(t, 1, MaxBytes, func(c *cluster) {
		cursor := ""
		for range 3600 {
			deny(c.nodes[0], "api", "ann")
			cursor = c.read(Query{Cursor: cursor}).NextCursor
			time.Sleep(time.Second)
		}
		if events := len(c.read(Query{}).Events); events > 40 {
			t.Errorf("an hour of denials has become %d events", events)
		}
	})
}

func TestAFloodDisplacesNothing(t *testing.T) {
	inCluster(t, 1, 1<<20, func(c *cluster) {
		l := c.nodes[0]
		for i := range 200 {
			deny(l, "other", fmt.Sprint("earlier-", i))
			deny(l, "api", fmt.Sprint("earlier-", i))
			time.Sleep(5 * time.Second)
		}
		c.lock(l, "alice")
		c.cross(l, "acme")
		deny(l, "api", "ann")
		for i := range 100_000 { // for five hours, and each key is denied twice and locked
			key := fmt.Sprint("flood-", i)
			deny(l, "api", key)
			deny(l, "api", key)
			if c.lock(l, key); i%1000 == 999 {
				time.Sleep(3 * time.Minute)
			}
		}
		earlier := slices.DeleteFunc(c.read(Query{}).Events, func(e Event) bool { return strings.HasPrefix(e.Key, "flood-") })
		if len(earlier) != 403 {
			t.Errorf("%d of 403 earlier events are left", len(earlier))
		}
		for i := range 5000 {
			deny(l, "api", fmt.Sprint("more-", i))
		}
		for range 30 {
			deny(l, "api", "during")
		}
		c.expect(Query{Limit: "api", Keys: []string{"during"}}, "during:29 !dropped")
		c.expect(Query{Types: []Type{Threshold}}, "acme:0")
		c.expect(Query{Limit: "other", Keys: []string{"earlier-0"}}, "earlier-0:1")
		cursor := c.read(Query{}).NextCursor
		time.Sleep(time.Minute)
		deny(l, "api", "after")
		c.expect(Query{Cursor: cursor}, "after:1")
		c.expect(Query{Since: time.Now()}, "after:1")
		c.stop(l)
		c.start("node-0", l.Save())
		c.expect(Query{Limit: "api", Keys: []string{"ann"}}, "ann:1 !dropped")
	})
}

func TestTheNewestThresholdsStay(t *testing.T) {
	inCluster(t, 1, 1<<20, func(c *cluster) {
		first, cursor := c.expect(Query{}, ""), ""
		for i := range 5000 {
			c.cross(c.nodes[0], strconv.Itoa(i))
			cursor = c.expect(Query{Cursor: cursor}, fmt.Sprint(i, ":0"))
		}
		c.expect(Query{Cursor: first, Keys: []string{"0"}}, "!dropped")
	})
}

// The keys come over a day, so that every part of the memory fills.
func TestTenMillionDeniedKeys(t *testing.T) {
	long.Only(t)
	alloc.SkipUnderRace(t)
	inCluster(t, 1, MaxBytes, func(c *cluster) {
		before, most := alloc.LiveHeap(), int64(0)
		for i := range 10_000_000 {
			key := strconv.Itoa(i)
			if i%1009 == 0 {
				key = strings.Repeat(key, 1024)[:i%1024+1]
			}
			if deny(c.nodes[0], "api", key); i%100 == 0 {
				c.lock(c.nodes[0], key)
				c.cross(c.nodes[0], key)
			}
			if i%100_000 == 0 {
				time.Sleep(14 * time.Minute)
				most = max(most, alloc.LiveHeap()-before)
			}
		}
		if t.Logf("at most %.1f MiB", float64(most)/(1<<20)); most > MaxBytes || most < MaxBytes/2 {
			t.Errorf("the events take %d bytes, expected from half to all of %d", most, MaxBytes)
		}
	})
}

func TestLossesOfNodesAreGaps(t *testing.T) {
	inCluster(t, 3, MaxBytes, func(c *cluster) {
		leaver := c.nodes[2]
		cursor := c.expect(Query{}, "")
		deny(leaver, "api", "ann")
		c.stalled[leaver] = true
		cursor = c.expect(Query{Cursor: cursor}, "!unreachable")
		c.stop(leaver)
		c.expect(Query{}, "!departed")
		cursor = c.expect(Query{Cursor: c.expect(Query{Cursor: cursor}, "!departed")}, "")
		back := c.start("node-2", leaver.Save())
		c.expect(Query{}, "ann:1")
		c.expect(Query{Cursor: cursor}, "ann:1")

		// The others hide no loss from a node that knows nothing of it.
		c.stop(back)
		c.start("new", nil)
		slices.Reverse(c.nodes)
		c.expect(Query{}, "!departed")
		time.Sleep(time.Second)
		c.expect(Query{Since: time.Now()}, "")
		time.Sleep(24 * time.Hour)
		cursor = c.expect(Query{}, "")

		c.nodes = nil // a full cluster restart without data
		alone := c.start("node-0", nil)
		c.expect(Query{Cursor: c.expect(Query{Cursor: cursor}, "!departed")}, "")
		deny(alone, "api", "bob")
		for _, file := range [][][]byte{{}, alone.Running(), alone.Save()[:1], {alone.Save()[0], []byte("{")}} {
			c.nodes = nil
			c.start("node-0", file)
			c.expect(Query{}, "!departed")
		}
	})
}

func TestTheFirstNodeOfARestartKnowsOfTheOthers(t *testing.T) {
	inCluster(t, 2, MaxBytes, func(c *cluster) {
		first, second := c.nodes[0], c.nodes[1]
		deny(second, "api", "ann")
		file := first.Save()
		c.nodes = nil
		c.start("node-0", file)
		c.expect(Query{}, "!departed")
		c.start("node-1", second.Save())
		c.expect(Query{}, "ann:1")
	})
}

func TestKeysOfALimitThatBecomesSecret(t *testing.T) {
	inCluster(t, 1, MaxBytes, func(c *cluster) {
		deny(c.nodes[0], "api", "sk-1")
		readable := c.nodes[0].Save()
		c.setLimits(strings.Replace(limitsFile, "burst: 5", "secret: true", 1))
		c.nodes[0].FollowLimits()
		deny(c.nodes[0], "api", "sk-2") // was in flight
		c.expect(Query{}, bucket.Digest("sk-1")+":1 "+bucket.Digest("sk-2")+":1")
		c.nodes = nil
		c.start("node-0", readable)
		c.expect(Query{}, bucket.Digest("sk-1")+":1")
	})
}

func TestACrashKeepsWhatAStopHasSaved(t *testing.T) {
	inCluster(t, 1, MaxBytes, func(c *cluster) {
		restart := func(file [][]byte) *Log {
			c.nodes = nil
			return c.start("node-0", file)
		}
		before := c.expect(Query{}, "")
		deny(c.nodes[0], "api", "saved")
		second := restart(c.nodes[0].Save())
		deny(second, "api", "lost")
		after := c.expect(Query{Cursor: before}, "saved:1 lost:1")
		third := restart(restart(second.Running()).Running())
		deny(third, "api", "new")
		c.expect(Query{Cursor: before}, "saved:1 new:1 !departed")
		c.expect(Query{Cursor: after}, "new:1 !departed")

		isSaved := func() bool { return bytes.Contains(bytes.Join(third.Running(), nil), []byte(`"saved"`)) }
		if !isSaved() || len(third.Outdated()) != 0 {
			t.Fatal("the file lacks the event, or is outdated")
		}
		c.setLimits(strings.Replace(limitsFile, "burst: 5", "secret: true", 1))
		third.FollowLimits()
		if len(third.Outdated()) != 1 || isSaved() {
			t.Error("the key of a secret limit stays readable in the file")
		}
	})
}

func TestAChargeIsNoDenial(t *testing.T) {
	inCluster(t, 1, MaxBytes, func(c *cluster) {
		c.nodes[0].Answered([]node.Check{{Cost: 7, Charge: true}}, []node.Answer{{Limit: "monthly", Key: "ann"}})
		c.expect(Query{}, "")
	})
}

// Envoy's hits above one are charges, and it may enforce the response.
func TestAChargeOfEnvoyIsADenial(t *testing.T) {
	inCluster(t, 1, MaxBytes, func(c *cluster) {
		ofEnvoy := node.Check{Inline: true, Bucket: "rule", Cost: 7, Charge: true}
		c.nodes[0].Answered([]node.Check{ofEnvoy}, []node.Answer{{Limit: "monthly", Key: "ann"}})
		c.expect(Query{}, "ann:1")
	})
}

func FuzzCursor(f *testing.F) {
	f.Add((&cursor{since: 5, runs: map[uint64]position{1: {2, 3, true}, 1 << 63: {}}}).String())
	f.Fuzz(func(t *testing.T, text string) {
		if c, err := parseCursor(text); err == nil {
			if again, err := parseCursor(c.String()); err != nil || fmt.Sprint(again) != fmt.Sprint(c) {
				t.Errorf("%v has become %v, %v", c, again, err)
			}
			if _, err := parseCursor(text[:len(text)/2]); err == nil {
				t.Error("half of a cursor is accepted")
			}
		}
	})
}
