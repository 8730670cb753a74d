package usage

import (
	"context"
	"errors"
	"strings"
	"testing"
	"testing/synctest"
	"time"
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
