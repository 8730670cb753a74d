package events

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/prometheus/client_golang/prometheus"

	"github.com/tokenring/tokenring/bucket"
	"github.com/tokenring/tokenring/node"
	"github.com/tokenring/tokenring/node/limits"
	"github.com/tokenring/tokenring/node/members"
	"github.com/tokenring/tokenring/transport/internal/survey"
)

const limitsFile = `limits:
- {name: api, rate: 1/s, burst: 5}
- {name: other, rate: 1/s}
- {name: login, window: 1/1h, lockout: 1h}
- {name: monthly, quota: 100/month, notify_at: [80, 100]}
`

// A cluster has logs that reach each other without a network.
type cluster struct {
	t       *testing.T
	set     *limits.Set
	bytes   int64
	nodes   []*Log
	boots   uint64
	stalled map[*Log]bool
}

func inCluster(t *testing.T, nodes int, bytes int64, test func(*cluster)) {
	synctest.Test(t, func(t *testing.T) {
		c := &cluster{t: t, bytes: bytes, stalled: map[*Log]bool{}}
		c.setLimits(limitsFile)
		for i := range nodes {
			c.start(fmt.Sprint("node-", i), nil)
		}
		test(c)
	})
}

func (c *cluster) setLimits(file string) {
	var err error
	if c.set, err = limits.Parse([]byte(file), limits.Allow); err != nil {
		c.t.Fatal(err)
	}
}

func (c *cluster) start(id string, file [][]byte) *Log {
	c.boots++
	l := New(Config{
		Node: id, Boot: c.boots, Retention: 24 * time.Hour, Bytes: c.bytes, Limits: func() *limits.Set { return c.set },
		Cluster: survey.New(id, c.boots, c), Logger: slog.New(slog.DiscardHandler), Metrics: prometheus.NewRegistry(),
	})
	if file != nil {
		_ = l.Restore(file) // the tests of damaged files expect a gap
	}
	go l.Run(c.t.Context())
	c.nodes = append(c.nodes, l)
	c.spreadView()
	return l
}

func (c *cluster) stop(l *Log) {
	c.nodes = slices.DeleteFunc(c.nodes, func(other *Log) bool { return other == l })
	c.spreadView()
}

func (c *cluster) spreadView() {
	for i, l := range c.nodes {
		var view members.View
		for j := range c.nodes {
			m := c.nodes[(i+j)%len(c.nodes)].config
			view = append(view, members.Member{ID: m.Node, Boot: m.Boot, State: members.Active, Self: j == 0})
		}
		l.config.Cluster.SetView(view)
	}
}

func (c *cluster) Query(_ context.Context, of members.Member, request []byte) ([]byte, error) {
	l := c.nodes[slices.IndexFunc(c.nodes, func(l *Log) bool { return l.config.Boot == of.Boot })]
	if c.stalled[l] {
		return nil, errors.New("stalled")
	}
	return l.config.Cluster.Serve(request)
}

func deny(l *Log, limit, key string) {
	l.Answered([]node.Check{{Cost: 1}}, []node.Answer{{Limit: limit, Key: key, Decision: bucket.Decision{Burst: 5}}})
}

func (c *cluster) lock(l *Log, key string) {
	l.Decided(c.set.Resolve("login", key), "", &bucket.Take{Key: key}, &bucket.Outcome{LockBegan: true, Decision: bucket.Decision{LockedFor: time.Hour}})
}

func (c *cluster) cross(l *Log, key string) {
	l.Reached("monthly", key, "", 80, 100, bucket.Usage{Used: 80, Period: 1})
}

// read returns all pages as one.
func (c *cluster) read(q Query) (all Page) {
	c.t.Helper()
	for all.Complete, all.More = true, true; all.More; q.Cursor = all.NextCursor {
		page, err := c.nodes[0].Read(c.t.Context(), q)
		if err != nil {
			c.t.Fatal(err)
		}
		all.Events, all.Gaps, all.Complete = append(all.Events, page.Events...), append(all.Gaps, page.Gaps...), all.Complete && page.Complete
		all.NextCursor, all.More = page.NextCursor, page.More && !q.Newest
	}
	return all
}

// expect compares the keys and counts of a page, and then the reasons of its gaps.
func (c *cluster) expect(q Query, want string) (cursor string) {
	c.t.Helper()
	page := c.read(q)
	var got []string
	for _, e := range page.Events {
		got = append(got, fmt.Sprint(e.Key, ":", e.Count))
	}
	for _, gap := range page.Gaps {
		got = append(got, "!"+string(gap.Reason))
	}
	if text := strings.Join(slices.Compact(got), " "); text != want || page.Complete == strings.Contains(want, "!") {
		c.t.Errorf("%+v: %.300s, complete %t, expected %s", q, text, page.Complete, want)
	}
	return page.NextCursor
}
