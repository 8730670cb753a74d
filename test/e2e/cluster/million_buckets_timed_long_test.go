//go:build long

package cluster

import (
	"fmt"
	"net/http"
	"slices"
	"strconv"
	"strings"
	"testing"
	"time"

	"github.com/tokenring/tokenring/test/internal/fixture"
	"github.com/tokenring/tokenring/test/internal/speed"
	"github.com/tokenring/tokenring/test/support/harness"
)

const millionLimits = `
limits:
  - {name: slow, rate: 1/h, burst: 100}
  - {name: ten, rate: 0, burst: 10}
`

// A fourth node joins three that hold a million buckets, while checks go on.
func TestJoinWithAMillionBuckets(t *testing.T) {
	const buckets = 1_000_000
	c := harness.Start(t, harness.Config{Nodes: 3, Limits: millionLimits})
	fill(t, c, "slow", buckets)
	held, copied := 0.0, 0.0
	for _, n := range fixture.Running(c) {
		held, copied = held+n.Metric("tokenring_keys"), copied+n.Metric("tokenring_copies")
	}
	t.Logf("%v buckets held, %v copies", held, copied)
	l := fixture.StartLoad(t, 32, c.Nodes(), func(client, i int) harness.Check {
		return harness.Check{Limit: "slow", Key: strconv.Itoa((client*31_337 + i*7919) % buckets)}
	})
	begin := time.Now()
	fourth := c.Add()
	fourth.Start()
	c.WaitReady()
	took := time.Since(begin)
	samples := l.End()
	t.Logf("joined in %v; under load: %s", took.Round(time.Millisecond), fixture.Latencies(samples))
	for _, s := range samples {
		if s.Err != nil || s.Answer.Degraded || !s.Answer.Allowed {
			t.Fatalf("a caller of %s got %+v, %v", s.Asked, s.Answer, s.Err)
		}
	}
	var freezes []bucketOfHistogram
	for _, n := range fixture.Running(c) {
		freezes = append(freezes, histogram(t, n, "tokenring_handoff_freeze_seconds")...)
		t.Logf("%s: %v", n.ID, histogram(t, n, "tokenring_handoff_freeze_seconds"))
	}
	p99 := upper(freezes, 0.99)
	t.Logf("p99 of freezes: at most %v s", p99)
	if p99 <= 0 {
		t.Error("no freeze was measured")
	}
	if p99 > 0.05 {
		speed.Errorf(t, "p99 of freezes is %v s, want at most 0.05 s on a busy machine (5 ms on an idle one)", p99)
	}
	if took > 20*time.Second {
		speed.Errorf(t, "the join took %v, want at most 20 s", took)
	}
}

// A bucketOfHistogram counts the values up to a bound.
type bucketOfHistogram struct{ bound, count float64 }

// histogram reads a histogram of a node: how many values lie in each bucket.
func histogram(t *testing.T, n *harness.Node, name string) []bucketOfHistogram {
	t.Helper()
	reply, err := harness.Do(fixture.InTime(t), http.MethodGet, "http://"+n.Admin+"/metrics", nil, nil)
	if err != nil {
		t.Fatal(err)
	}
	var all []bucketOfHistogram
	before := 0.0
	for line := range strings.Lines(string(reply.Body)) {
		rest, ok := strings.CutPrefix(line, name+`_bucket{le="`)
		if !ok {
			continue
		}
		var bound, count float64
		if _, err := fmt.Sscanf(strings.Replace(strings.Replace(rest, `"}`, "", 1), "+Inf", "Inf", 1), "%g %g", &bound, &count); err != nil {
			t.Fatalf("%q: %v", line, err)
		}
		if count > before {
			all = append(all, bucketOfHistogram{bound, count - before})
		}
		before = count
	}
	return all
}

// upper returns a bound that the given part of all values does not exceed.
func upper(all []bucketOfHistogram, q float64) float64 {
	slices.SortFunc(all, func(a, b bucketOfHistogram) int { return int(max(-1, min(1, (a.bound-b.bound)*1e9))) })
	total, seen := 0.0, 0.0
	for _, b := range all {
		total += b.count
	}
	for _, b := range all {
		if seen += b.count; seen >= q*total {
			return b.bound
		}
	}
	return 0
}
