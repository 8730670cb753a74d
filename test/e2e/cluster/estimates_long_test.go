//go:build long

package cluster

import (
	"fmt"
	"math"
	"slices"
	"testing"
	"time"

	"github.com/tokenring/tokenring/test/internal/fixture"
	"github.com/tokenring/tokenring/test/support/harness"
)

const estimatedLimits = `limits:
  - {name: input, rate: 1/h, burst: 4, max_wait: 24h}
  - {name: output, rate: 1/h, burst: 4, max_wait: 24h, colocate_with: input}
  - {name: apart, rate: 1/h, burst: 4, max_wait: 24h}
  - {name: billed, quota: 100/876000h, keep_usage: 35d}
`

// queueEstimates reserves 12 tokens of each limit.
func queueEstimates(t *testing.T, n *harness.Node, key string, limits ...string) {
	t.Helper()
	for _, limit := range slices.Repeat(limits, 3) {
		fixture.MustCheck(t, n, harness.Check{Limit: limit, Key: key, MaxWaitMS: (24 * time.Hour).Milliseconds()}, 4)
	}
}

// wantTaken expects so many tokens to be taken or reserved, by limit.
func wantTaken(t *testing.T, n *harness.Node, key string, want map[string]float64) {
	t.Helper()
	for limit, tokens := range want {
		a := fixture.MustCheck(t, n, harness.Check{Limit: limit, Key: key}, 0)
		if got := math.Round(float64(a.ResetAfterMS) / float64(time.Hour.Milliseconds())); got != tokens {
			t.Errorf("%v tokens are taken, expected %v: %+v", got, tokens, a)
		}
	}
}

func TestSettlingSeveralLimitsBehindReservations(t *testing.T) {
	t.Parallel()
	fixture.InBothBackends(t, func(t *testing.T, flags []string) {
		c := harness.Start(t, harness.Config{Nodes: 2, Flags: append(flags, "--forward-timeout", "10s"), Limits: estimatedLimits})
		c.WaitSettled(false)
		used := map[string]int64{}
		for i, n := range slices.Repeat(c.Nodes(), 8) {
			key := fmt.Sprint("key-", i)
			queueEstimates(t, n, key, "input", "output", "apart")
			period := fixture.MustCheck(t, n, harness.Check{Limit: "billed", Key: key}, 12).Period
			for _, settle := range []harness.Check{
				{Limits: []string{"input", "output"}, Costs: []int64{-1, -3}},
				{Limits: []string{"input", "output"}, Costs: []int64{2, -1}},
				{Limits: []string{"input", "apart", "billed"}, Costs: []int64{-3, -2, -3}, Period: period},
				{Limits: []string{"apart", "output", "billed"}, Costs: []int64{1, -1, -2}, Period: period},
			} {
				settle.Key, settle.Charge = key, true
				if a, err := n.Check(fixture.InTime(t), settle); err != nil || a.Allowed != (slices.Max(settle.Costs) < 0) {
					t.Fatalf("%+v: %+v, %v", settle, a, err)
				}
			}
			wantTaken(t, n, key, map[string]float64{"input": 10, "output": 7, "apart": 11})
			used[key] = 7
		}
		fixture.ExpectUsage(t, fixture.ExportUsage(t, c.Nodes()[0], "billed"), used)
	})
}
