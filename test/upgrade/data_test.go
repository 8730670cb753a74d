//go:build long

package upgrade

import (
	"encoding/json"
	"fmt"
	"maps"
	"reflect"
	"slices"
	"testing"
	"time"

	"github.com/tokenring/tokenring/test/internal/fixture"
	"github.com/tokenring/tokenring/test/support/harness"
	"github.com/tokenring/tokenring/test/support/released"
	"github.com/tokenring/tokenring/transport/admin"
)

// firstWithLog is the first release that stores a log of changed buckets, gaps, bans, grants and events.
const firstWithLog = "72a1f5d"

const storedLimits = `limits:
  - {name: api, quota: 10/876000h, keep_usage: 35d}
  - {name: edited, quota: 10/876000h, keep_usage: 35d}
  - {name: noticed, quota: 10/876000h, notify_at: [80]}
  - {name: login, window: 1/24h, lockout: 24h}
  - {name: marker, quota: 10/876000h}
`

// newStoringCluster returns nodes that write no periodic snapshot, so that a crash leaves their changes only in the log.
func newStoringCluster(t *testing.T) *harness.Cluster {
	return harness.New(t, harness.Config{Nodes: 3, Data: true, Limits: storedLimits, Flags: []string{"--snapshot", "1h", "--forward-timeout", "10s"}})
}

// Usage, gaps, bans, grants and events of a release survive a rolling upgrade, a rollback, and a full cluster restart from
// its --data directories.
func TestReleasedGapsBansAndEvents(t *testing.T) {
	for _, commit := range released.Since(t, firstWithLog) {
		t.Run(commit, func(t *testing.T) {
			c := newStoringCluster(t)
			var (
				stored storedState
				events eventFeed
			)
			upgradeAndRollBack(t, c, commit, func() {
				stored = storeState(t, c)
				events = recordEvents(t, c)
			}, func(n *harness.Node) {
				c.WaitSettled(true)
				stored.verify(t, n)
				events.verify(t, n)
				wantNoComplaints(t, c)
			})
		})
	}
}

// All nodes of a release crash, and this version starts from their logs. A crash loses the events, by design.
func TestReleasedLog(t *testing.T) {
	for _, commit := range released.Since(t, firstWithLog) {
		t.Run(commit, func(t *testing.T) {
			c := newStoringCluster(t)
			c.StartAllAs(harness.Released(t, commit))
			stored := storeState(t, c)
			crashAndUpgrade(t, c)
			for _, n := range c.Nodes() {
				stored.verify(t, n)
				if page := fixture.ExportUsage(t, n, "api"); !fixture.HasInterval(page, "crash") {
					t.Errorf("%s reports the gaps %+v, expected a crash", n.ID, page.Gaps)
				}
			}
			wantNoComplaints(t, c)
		})
	}
}

// crashAndUpgrade kills all nodes while their usage is only in their logs, and starts them with this version.
func crashAndUpgrade(t *testing.T, c *harness.Cluster) {
	t.Helper()
	fixture.AwaitLogs(t, c)
	for _, n := range c.Nodes() {
		n.Stop() // so that none takes over from another
	}
	for _, n := range c.Nodes() {
		n.Kill()
		if fixture.FilesContain(t, n, "buckets", storedPrefix) {
			t.Fatalf("the snapshot of %s has usage that should only be in its log", n.ID)
		}
	}
	c.StartAllAs("")
	c.WaitSettled(true)
	c.WaitMerged()
}

// storedPrefix begins the keys of fixture.ChargeKeys(t, n, count, len(storedPrefix)).
const storedPrefix = "kkkkkkkk"

// storedState is what a release has reported, and must have stored.
type storedState struct {
	used map[string]int64 // of the limit api
	loss loss
}

func storeState(t *testing.T, c *harness.Cluster) (s storedState) {
	t.Helper()
	c.WaitSettled(true)
	n := c.Nodes()[0]
	s.used = fixture.ChargeKeys(t, n, 200, len(storedPrefix))
	n.Operate("PUT", "/v1/keys/api/ban?key=banned", "")
	n.Operate("PUT", "/v1/keys/api/ban?key=203.0.113.0/24", "")
	n.Operate("PUT", "/v1/keys/api/grant?key=granted", `{"amount":5}`)
	s.used["granted"] = fixture.MustCheck(t, n, harness.Check{Limit: "api", Key: "granted"}, 12).Used
	s.loss = causeGap(t, n)
	s.verify(t, n)
	return s
}

// A loss is usage of the limit edited that was discarded.
type loss struct {
	at   time.Time             // in whole seconds, as reports have it
	gaps []admin.UsageInterval // as the release has reported them
}

// verify expects the same gaps. From v0.6.0 on, each node dates the end of an edit, so a gap's end may move, but must cover the loss.
func (l loss) verify(t *testing.T, n *harness.Node) {
	t.Helper()
	gaps := fixture.ExportUsage(t, n, "edited").Gaps
	for _, gap := range l.gaps {
		isSame := func(g admin.UsageInterval) bool {
			if gap.ID == "" { // v0.4.0 has no ids
				g.ID = ""
			}
			if g.To != nil && gap.To != nil && !g.To.Before(l.at) {
				g.To = gap.To
			}
			return reflect.DeepEqual(g, gap)
		}
		if !slices.ContainsFunc(gaps, isSame) {
			t.Errorf("%s reports the gaps %+v, without %+v for a loss at %v", n.ID, gaps, gap, l.at)
		}
	}
}

// causeGap discards usage of the limit edited by a shorter period.
func causeGap(t *testing.T, n *harness.Node) loss {
	t.Helper()
	fixture.MustCheck(t, n, harness.Check{Limit: "edited", Key: "k"}, 1)
	n.Operate("PUT", "/v1/limits/edited", `{"quota":"10/s","keep_usage":"35d"}`)
	at := time.Now().Truncate(time.Second)
	fixture.MustCheck(t, n, harness.Check{Limit: "edited", Key: "k"}, 1) // from v0.6.0 on, usage is only lost to a check
	n.Operate("PUT", "/v1/limits/edited", `{"quota":"10/876000h","keep_usage":"35d"}`)
	page := fixture.ExportUsage(t, n, "edited")
	if !fixture.HasInterval(page, "not_kept") {
		t.Fatalf("the release reports the gaps %+v, expected not_kept", page.Gaps)
	}
	return loss{at, page.Gaps}
}

// verify sends only dry runs, which change no usage and record no event.
func (s storedState) verify(t *testing.T, n *harness.Node) {
	t.Helper()
	fixture.ExpectUsage(t, fixture.ExportUsage(t, n, "api"), s.used)
	s.loss.verify(t, n)
	for key, banned := range map[string]bool{"banned": true, "203.0.113.7": true, "203.0.114.7": false} {
		a := fixture.MustCheck(t, n, harness.Check{Limit: "api", Key: key, DryRun: true}, 1)
		if a.Degraded || a.Banned != banned || a.Allowed == banned {
			t.Errorf("%s has answered %+v, expected banned %t", n.ID, a, banned)
		}
	}
	a := fixture.MustCheck(t, n, harness.Check{Limit: "api", Key: "granted", DryRun: true}, 3)
	if a.Degraded || !a.Allowed || a.Burst != 15 {
		t.Errorf("%s has answered %+v, expected 3 left of a quota of 15", n.ID, a)
	}
}

// An eventFeed is a page of /v1/events. Its events are maps, so that every field of a release is compared.
type eventFeed struct {
	Events   []map[string]any
	Cursor   string `json:"next_cursor"`
	Complete bool
	Gaps     []any
}

func readEvents(t *testing.T, n *harness.Node, cursor string) (feed eventFeed) {
	t.Helper()
	if err := json.Unmarshal([]byte(n.Operate("GET", "/v1/events?cursor="+cursor, "")), &feed); err != nil {
		t.Fatal(err)
	}
	return feed
}

// recordEvents causes events of each type, and returns the feed.
func recordEvents(t *testing.T, c *harness.Cluster) eventFeed {
	t.Helper()
	const keys = 12
	for i := range keys {
		n, key := c.Nodes()[i%len(c.Nodes())], fmt.Sprint("key-", i)
		fixture.MustCheck(t, n, harness.Check{Limit: "noticed", Key: key}, 8)
		for range 3 {
			fixture.MustCheck(t, n, harness.Check{Limit: "login", Key: key}, 1)
		}
	}
	feed, counts := readEvents(t, c.Nodes()[0], ""), map[any]int{}
	for _, e := range feed.Events {
		counts[e["type"]]++
	}
	want := map[any]int{"threshold": keys, "locked": keys, "denied": keys}
	if !feed.Complete || !maps.Equal(counts, want) {
		t.Fatalf("the release has the events %v and the gaps %v, expected %v", counts, feed.Gaps, want)
	}
	return feed
}

// verify expects the same events, which may have gained fields, and none after the cursor of the release.
func (f eventFeed) verify(t *testing.T, n *harness.Node) {
	t.Helper()
	now := readEvents(t, n, "")
	if !now.Complete || len(now.Events) != len(f.Events) {
		t.Fatalf("%s has %d of %d events, and the gaps %v", n.ID, len(now.Events), len(f.Events), now.Gaps)
	}
	byID := map[any]map[string]any{}
	for _, e := range now.Events {
		byID[e["id"]] = e
	}
	for _, e := range f.Events {
		for field, want := range e {
			if got := byID[e["id"]][field]; !reflect.DeepEqual(got, want) {
				t.Errorf("%s: %s of the event %v has become %v", n.ID, field, e, got)
			}
		}
	}
	if next := readEvents(t, n, f.Cursor); !next.Complete || len(next.Events) > 0 {
		t.Errorf("%s has %+v after the cursor of the release", n.ID, next)
	}
}
