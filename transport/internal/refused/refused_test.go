package refused

import (
	"errors"
	"log/slog"
	"net/netip"
	"slices"
	"strconv"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/prometheus/client_golang/prometheus"

	"github.com/tokenring/tokenring/node/report"
	"github.com/tokenring/tokenring/transport/internal/checkup"
)

func services(m *Monitor) []report.RefusedCaller {
	return slices.DeleteFunc(m.Recent(), func(c report.RefusedCaller) bool { return c.Checks < checkup.Repeats })
}

func TestServiceAmongScanners(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var log strings.Builder
		m := New(prometheus.NewRegistry(), slog.New(slog.NewTextHandler(&log, nil)))
		service := Call{From: netip.MustParseAddr("192.0.2.7"), Credential: "revoked", Err: errors.New("no")}
		n := 0
		scan := func(calls int) {
			for range calls {
				n++
				m.Add(Call{From: service.From, Credential: strconv.Itoa(n), Err: service.Err})
				m.Add(Call{From: netip.AddrFrom4([4]byte{10, byte(n >> 16), byte(n >> 8), byte(n)}), Err: service.Err})
			}
		}
		scan(5000)
		if len(services(m)) > 0 || len(m.sources) > maxSources {
			t.Fatalf("after a scan: %v, and %d sources", services(m), len(m.sources))
		}
		for range 100 {
			m.Add(service)
			scan(10)
		}
		scan(5000)
		if got := services(m); len(got) != 1 || got[0].From != "192.0.2.7" {
			t.Errorf("got %v, want the service", got)
		}
		if text := log.String(); strings.Count(text, "\n") != 2 || strings.Contains(text, service.Credential) {
			t.Errorf("want one line of each kind, without the credential:\n%s", text)
		}
		time.Sleep(time.Minute)
		scan(100)
		if got := services(m); len(got) > 0 {
			t.Errorf("a minute after the last refusal: %v", got)
		}
	})
}

func TestRareCalls(t *testing.T) {
	for pause, want := range map[time.Duration]int{4 * time.Minute: 1, 5 * time.Minute: 0} {
		synctest.Test(t, func(t *testing.T) {
			m := New(prometheus.NewRegistry(), slog.New(slog.DiscardHandler))
			for range 10 {
				time.Sleep(pause)
				m.Add(Call{Err: errors.New("no")})
			}
			if got := services(m); len(got) != want {
				t.Errorf("a call every %v: %v", pause, got)
			}
		})
	}
}
