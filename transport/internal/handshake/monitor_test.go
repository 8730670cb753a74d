package handshake

import (
	"log/slog"
	"net/netip"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/prometheus/client_golang/prometheus"
)

var stranger = netip.MustParseAddr("192.0.2.7")

func TestFailuresAddUpAndClear(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var log strings.Builder
		m := New(prometheus.NewRegistry(), slog.New(slog.NewTextHandler(&log, nil)))
		for _, step := range []struct {
			after               time.Duration
			fails, count, lines int
		}{
			{0, 100, 100, 1},
			{59 * time.Second, 0, 100, 1},
			{time.Second, 0, 0, 1},
			{2 * time.Minute, 1, 101, 2},
			{2 * time.Minute, 1, 2, 3}, // the first hundred are five minutes old
		} {
			time.Sleep(step.after)
			for range step.fails {
				m.fail(kind{"http", Untrusted}, stranger, nil)
			}
			count := 0
			for _, h := range m.Recent() {
				count += h.Count
			}
			if lines := strings.Count(log.String(), "\n"); count != step.count || lines != step.lines {
				t.Errorf("%+v: %d failures and %d lines", step, count, lines)
			}
		}
	})
}

func TestClosesWithoutARequest(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var cs callers
		failures := func(closes int, every time.Duration) (n int) {
			for range closes {
				time.Sleep(every)
				if cs.hangUp(stranger, ending{cause: Closed, completed: true}) {
					n++
				}
			}
			return n
		}
		if n := failures(100, 500*time.Millisecond); n != 0 {
			t.Errorf("a health check has caused %d failures", n)
		}
		cs.serve(stranger)
		if n := failures(100, time.Millisecond); n != 0 {
			t.Errorf("a pool that also sends requests has caused %d failures", n)
		}
		time.Sleep(servedFor)
		if n := failures(100, time.Millisecond); n != 100-mostProbes {
			t.Errorf("a gateway that rejects the certificate has caused %d failures", n)
		}
		for addr, i := stranger, 0; i < 3*mostCallers; i++ {
			addr = addr.Next()
			cs.serve(addr)
		}
		if len(cs.known) > mostCallers {
			t.Errorf("%d addresses are remembered", len(cs.known))
		}
	})
}

func TestCallersThatShareAnAddress(t *testing.T) {
	midway := ending{cause: Closed, dropped: true}
	afterwards := ending{cause: Closed, completed: true, dropped: true}
	for name, c := range map[string]struct {
		ending         ending
		seconds        int
		served, closes int // in each second
		failures       int
	}{
		"a client with a wrong CA after one request":     {midway, 1, 1, 60, 59},
		"nginx with a wrong CA after one request":        {afterwards, 1, 1, 60, 59},
		"nginx with a wrong CA after many requests":      {afterwards, 1, 1000, 60, 60 - mostSpares},
		"a client with a wrong CA beside a health check": {midway, 10, 2, 1, 10 - mostTimeouts},
		"a gateway with rare timeouts":                   {midway, 1, 10, 2, 0},
		"processes that exit with unused connections":    {afterwards, 60, 20, 20, 0},
		"a gateway whose health checks reset":            {ending{cause: Closed}, 60, 1, 10, 0},
	} {
		synctest.Test(t, func(t *testing.T) {
			var cs callers
			failures := 0
			for range c.seconds {
				for range c.served {
					cs.serve(stranger)
				}
				for range c.closes {
					if cs.hangUp(stranger, c.ending) {
						failures++
					}
				}
				time.Sleep(time.Second)
			}
			if failures != c.failures {
				t.Errorf("%s: %d failures, want %d", name, failures, c.failures)
			}
		})
	}
}
