package cluster

import (
	"fmt"
	"math"
	"slices"
	"testing"
	"time"

	"github.com/tokenring/tokenring/test/support/harness"
	"github.com/tokenring/tokenring/test/support/long"
)

// beforeNegativeCharges is the last release that refuses a charge with a negative cost.
const beforeNegativeCharges = "1a945fd"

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
		mustCheck(t, n, harness.Check{Limit: limit, Key: key, MaxWaitMS: (24 * time.Hour).Milliseconds()}, 4)
	}
}

// wantTaken expects so many tokens to be taken or reserved, by limit.
func wantTaken(t *testing.T, n *harness.Node, key string, want map[string]float64) {
	t.Helper()
	for limit, tokens := range want {
		a := mustCheck(t, n, harness.Check{Limit: limit, Key: key}, 0)
		if got := math.Round(float64(a.ResetAfterMS) / float64(time.Hour.Milliseconds())); got != tokens {
			t.Errorf("%v tokens are taken, expected %v: %+v", got, tokens, a)
		}
	}
}

func TestSettlingSeveralLimitsBehindReservations(t *testing.T) {
	long.Only(t)
	t.Parallel()
	inBothBackends(t, func(t *testing.T, flags []string) {
		c := harness.Start(t, harness.Config{Nodes: 2, Flags: append(flags, "--forward-timeout", "10s"), Limits: estimatedLimits})
		c.WaitSettled(false)
		used := map[string]int64{}
		for i, n := range slices.Repeat(c.Nodes(), 8) {
			key := fmt.Sprint("key-", i)
			queueEstimates(t, n, key, "input", "output", "apart")
			period := mustCheck(t, n, harness.Check{Limit: "billed", Key: key}, 12).Period
			for _, settle := range []harness.Check{
				{Limits: []string{"input", "output"}, Costs: []int64{-1, -3}},
				{Limits: []string{"input", "output"}, Costs: []int64{2, -1}},
				{Limits: []string{"input", "apart", "billed"}, Costs: []int64{-3, -2, -3}, Period: period},
				{Limits: []string{"apart", "output", "billed"}, Costs: []int64{1, -1, -2}, Period: period},
			} {
				settle.Key, settle.Charge = key, true
				if a, err := n.Check(inTime(t), settle); err != nil || a.Allowed != (slices.Max(settle.Costs) < 0) {
					t.Fatalf("%+v: %+v, %v", settle, a, err)
				}
			}
			wantTaken(t, n, key, map[string]float64{"input": 10, "output": 7, "apart": 11})
			used[key] = 7
		}
		expectUsage(t, exportUsage(t, c.Nodes()[0], "billed"), used)
	})
}

func TestNegativeChargesBesideAnOldNode(t *testing.T) {
	long.Only(t)
	release := harness.Released(t, beforeNegativeCharges)
	t.Parallel()
	c := harness.New(t, harness.Config{Nodes: 2, Flags: []string{"--forward-timeout", "10s"}, Limits: estimatedLimits})
	n, old := c.Nodes()[0], c.Nodes()[1]
	old.Program = release
	inRandomOrder(t, c.Nodes())
	c.WaitSettled(true)
	takenByOwner, owners := map[string]float64{n.ID: 9, old.ID: 12}, map[string]string{}
	for i := range 32 {
		settle := harness.Check{Limit: "input", Key: fmt.Sprint("key-", i), Cost: new(int64(-3)), Charge: true}
		queueEstimates(t, old, settle.Key, "input")
		if a, _ := old.Check(inTime(t), settle); a.Error == nil || a.Error.Code != "invalid_argument" {
			t.Errorf("the old node has answered %+v", a)
		}
		mustCheck(t, old, harness.Check{Limit: "input", Key: settle.Key}, -3) // which neither owner counts
		a := mustCheck(t, n, settle, -3)
		if !a.Allowed || a.Degraded {
			t.Errorf("the new node has answered %+v", a)
		}
		owners[settle.Key] = a.Node
	}
	n.Leave()
	for key, owner := range owners {
		wantTaken(t, old, key, map[string]float64{"input": takenByOwner[owner]})
	}
}
