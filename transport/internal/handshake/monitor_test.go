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
				if cs.hangUp(stranger, true) {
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
