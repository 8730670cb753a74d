package node

import (
	"fmt"
	"log/slog"
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/prometheus/client_golang/prometheus"

	"github.com/tokenring/tokenring/bucket"
	"github.com/tokenring/tokenring/node/limits"
	"github.com/tokenring/tokenring/ring"
	"github.com/tokenring/tokenring/test/support/alloc"
)

// A check that a limit in shadow mode denies is allowed, marked and counted, and takes no tokens.
func TestShadowMode(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := prometheus.NewRegistry()
		n := cluster(t, Config{Peers: newPeers(), Metrics: r}, "b")
		set, err := limits.Parse([]byte(`
limits:
  - {name: new, rate: 0, burst: 2, shadow: true, on_failure: deny}
  - {name: off, burst: 0, shadow: true}
`), limits.Allow)
		if err != nil {
			t.Fatal(err)
		}
		n.SetLimits(set)
		key := keyOf(t, n, "new", "self")
		for i, c := range []struct {
			check  Check
			shadow bool
			left   int64
		}{
			{Check{Limit: "new", Key: key, Cost: 1}, false, 1},
			{Check{Limit: "new", Key: key, Cost: 2}, true, 1},
			{Check{Limit: "new", Key: key, Cost: 1}, false, 0},
			{Check{Limit: "new", Key: key, Cost: 1}, true, 0},
			{Check{Limit: "off", Key: key, Cost: 1}, true, 0},
		} {
			a := n.one(t.Context(), c.check)
			if !a.Allowed || a.ShadowDenied != c.shadow || a.Remaining != c.left || a.RetryAfter != 0 {
				t.Errorf("check %d: %+v, want shadow %t and %d left", i, a, c.shadow, c.left)
			}
		}
		n.config.Peers.(*fakePeers).set("b", failing(ErrLost))
		a := n.one(t.Context(), Check{Limit: "new", Key: keyOf(t, n, "new", "b"), Cost: 1})
		if !a.Allowed || !a.Degraded || !a.ShadowDenied {
			t.Errorf("denied by the failure policy: %+v, want it to be allowed", a)
		}
		// A limit that was replaced must have no counter left.
		wantCounters(t, r, "tokenring_shadow_denied_total", map[string]float64{
			"limit=default": 0, "limit=inline": 0, "limit=new": 3, "limit=off": 1, "limit=unknown": 0,
		})
	})
}

// BenchmarkCheckLocal measures a check that this node decides, of a limit without overrides and with many.
func BenchmarkCheckLocal(b *testing.B) {
	for _, overrides := range []int{0, 10_000} {
		b.Run(fmt.Sprintf("overrides=%d", overrides), func(b *testing.B) {
			check := localChecks(b, overrides)
			b.ReportAllocs()
			for b.Loop() {
				check()
			}
		})
	}
}

// localChecks returns a function that makes one check, which this node decides.
func localChecks(t testing.TB, overrides int) func() {
	var file strings.Builder
	file.WriteString("limits:\n- name: default\n  rate: 1/s\n  burst: 10\n  overrides:\n")
	for i := range overrides {
		fmt.Fprintf(&file, "  - {key: 'user:%d', burst: 20}\n", i)
	}
	if overrides == 0 {
		file.WriteString("  - {key: nobody, burst: 20}\n")
	}
	set, err := limits.Parse([]byte(file.String()), limits.Allow)
	if err != nil {
		t.Fatal(err)
	}
	n := New(Config{
		ID: "self", Boot: bootOf("self"), Holders: newHolders(), Limits: set,
		Store: Memory(bucket.New(bucket.Config{Shards: ring.Partitions})), Logger: slog.New(slog.DiscardHandler),
	})
	place(n)
	checks, answers := []Check{{Key: "203.0.113.9", Cost: 1}}, make([]Answer, 1)
	return func() { n.Check(t.Context(), 0, checks, answers) }
}

// A check is not slower if its limit has overrides for other keys. The fastest rounds are compared, since a busy
// machine only adds time.
func TestOverridesCostNothing(t *testing.T) {
	alloc.SkipUnderRace(t)
	few, many := localChecks(t, 0), localChecks(t, 10_000)
	round := func(check func()) time.Duration {
		begin := time.Now()
		for range 20_000 {
			check()
		}
		return time.Since(begin)
	}
	var without, with []time.Duration
	for range 11 {
		without, with = append(without, round(few)), append(with, round(many))
	}
	ratio := float64(slices.Min(with)) / float64(slices.Min(without))
	t.Logf("a check takes %.2f times as long with 10 000 overrides (%v for 20 000)", ratio, slices.Min(with))
	if ratio > 3 {
		t.Error("overrides of other keys make a check slower")
	}
}
