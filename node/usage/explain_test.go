package usage

import (
	"context"
	"errors"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/tokenring/tokenring/test/support/golden"
)

const billedLimits = `limits: [{name: api, quota: 9/day, keep_usage: 1d}]`

func TestOnlyClustersAdviseOfData(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newTestCluster(t, billedLimits, 0)
		for inRedis, l := range map[bool]*Lister{false: c.lister(1), true: c.listerOf(NewShared(scanner{}))} {
			l.config.Gaps = func(context.Context, Scope) []Interval {
				return []Interval{{Reason: Silent, ID: "1"}, {Reason: Lost, ID: "2"}}
			}
			open := l.OpenGaps(t.Context(), true)
			if len(open) != 2 {
				t.Fatalf("the open gaps are %+v", open)
			}
			for _, g := range open {
				if strings.Contains(g.Remedy, "--data") == inRedis || strings.Contains(g.Message, "Redis") != inRedis {
					t.Errorf("in Redis mode %t, the gap is %+v", inRedis, g)
				}
			}
		}
	})
}

func TestRemediesWarnOfNodesThatMayStillRun(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		l := newTestCluster(t, billedLimits, 0).lister(1)
		for _, c := range []struct {
			name  string
			gap   Interval
			warns bool
		}{
			{"silent", Interval{Reason: Silent}, true},
			{"lost", Interval{Reason: Lost}, true},
			{"lost, with an end", Interval{Reason: Lost, To: time.Now().UnixNano() + 1}, false},
			{"pending", Interval{Reason: Pending}, false},
			{"isolated", Interval{Reason: Isolated}, false},
		} {
			c.gap.ID = "1"
			l.config.Gaps = func(context.Context, Scope) []Interval { return []Interval{c.gap} }
			remedy := l.OpenGaps(t.Context(), false)[0].Remedy
			golden.Text(t, c.name, remedy)
			if strings.Contains(remedy, mayStillRun) != c.warns {
				t.Errorf("the remedy for %+v is %q", c.gap, remedy)
			}
		}
	})
}

func TestUnreadRecordIsAnOpenGap(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		l := newTestCluster(t, billedLimits, 0).listerOf(NewShared(scanner{}))
		l.config.Gaps = func(_ context.Context, s Scope) []Interval {
			if !s.Await { // only then is Redis read
				return nil
			}
			return []Interval{{Reason: Unreachable, To: time.Now().UnixNano() + 1}}
		}
		l.config.Accept = func(context.Context, string, Acceptance) (Interval, error) { return Interval{}, nil }
		open := l.OpenGaps(t.Context(), true)
		if len(open) != 1 || open[0].Reason != Unreachable || !strings.Contains(open[0].Remedy, "Repair Redis") {
			t.Fatalf("the open gaps are %+v", open)
		}
		if _, err := l.Accept(t.Context(), open[0].ID, "", "impatience"); !errors.Is(err, ErrNotFinal) {
			t.Errorf("accepting it gives %v", err)
		}
	})
}

func TestUnheardMemberIsAnOpenGap(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		l := newTestCluster(t, `limits: [{name: api, quota: 9/day, keep_usage: 1d}, {name: plain, quota: 9/day}]`, 0).listerOf(NewShared(scanner{}))
		l.config.Gaps = func(_ context.Context, s Scope) []Interval {
			if !s.Await { // only then are the members called
				return nil
			}
			return []Interval{Unheard("b"), {Reason: Pending, Node: "c", ID: "of another limit"}}
		}
		l.config.Accept = func(context.Context, string, Acceptance) (Interval, error) { return Interval{}, nil }
		open := l.OpenGaps(t.Context(), true)
		if len(open) != 1 || open[0].Reason != Pending || open[0].Node != "b" || strings.Join(open[0].Limits, " ") != "api" {
			t.Fatalf("the open gaps are %+v", open)
		}
		if !strings.Contains(open[0].Message, "Redis") {
			t.Errorf("the message is %q, although no node owns a key in Redis mode", open[0].Message)
		}
		if _, err := l.Accept(t.Context(), open[0].ID, "", "impatience"); !errors.Is(err, ErrNotFinal) {
			t.Errorf("accepting it gives %v", err)
		}
	})
}

func TestBelowMinNodesIsAnOpenGap(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newTestCluster(t, billedLimits, 0)
		l := c.lister(1)
		l.config.Gaps = func(context.Context, Scope) []Interval { return nil }
		l.config.Accept = func(context.Context, string, Acceptance) (Interval, error) { return Interval{}, nil }
		if open := l.OpenGaps(t.Context(), false); len(open) > 0 {
			t.Fatalf("with enough nodes, the open gaps are %+v", open)
		}
		c.below[1] = true
		open := l.OpenGaps(t.Context(), false)
		if len(open) != 1 || open[0].Reason != BelowMinNodes || open[0].Node != "a" || !strings.Contains(open[0].Remedy, "lower --min-nodes") {
			t.Fatalf("the open gaps are %+v", open)
		}
		if _, err := l.Accept(t.Context(), open[0].ID, "", "impatience"); !errors.Is(err, ErrNotFinal) {
			t.Errorf("accepting it gives %v", err)
		}
	})
}
