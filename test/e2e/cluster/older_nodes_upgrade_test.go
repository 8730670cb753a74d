//go:build long

package cluster

import (
	"fmt"
	"slices"
	"strings"
	"testing"

	export "github.com/tokenring/tokenring/node/usage"
	"github.com/tokenring/tokenring/test/internal/fixture"
	"github.com/tokenring/tokenring/test/support/harness"
	"github.com/tokenring/tokenring/test/support/released"
	"github.com/tokenring/tokenring/test/support/wait"
)

const firstWithDoctor = "1a945fd"

// An older member fails the check of versions and nothing else, so that the doctor can gate the upgrade.
func TestDoctorBesideAnOldNode(t *testing.T) {
	t.Parallel()
	for _, commit := range released.Commits(t) {
		t.Run(commit, func(t *testing.T) {
			t.Parallel()
			c := harness.New(t, harness.Config{Nodes: 2, Data: true})
			asked, old := c.Nodes()[0], c.Nodes()[1]
			old.Program = harness.Released(t, commit)
			hasDoctor := slices.Contains(released.Since(t, firstWithDoctor), commit)
			if !hasDoctor {
				old.Data = ""
			}
			asked.Start()
			old.Start()
			c.WaitReady()
			if hasDoctor {
				awaitDoctor(t, asked, "versions: The nodes run different versions")
				awaitDoctor(t, old, "", "--ignore", "versions")
			} else {
				awaitDoctor(t, asked, "versions: The version on node-2 is too old")
				if status, _ := doctor(t, old); status != 1 {
					t.Errorf("the doctor of an old node exits with %d", status)
				}
			}
			awaitDoctor(t, asked, "", "--ignore", "versions")
			wait.For(t, harness.Slow, "the versions of both members", func() bool {
				list := asked.Command("members")
				return strings.Contains(strings.ToUpper(list), "VERSION") && !strings.Contains(list, "unknown")
			})
		})
	}
}

// beforeNegativeCharges is the last release that refuses a charge with a negative cost.
const beforeNegativeCharges = "1a945fd"

func TestNegativeChargesBesideAnOldNode(t *testing.T) {
	release := harness.Released(t, beforeNegativeCharges)
	t.Parallel()
	c := harness.New(t, harness.Config{Nodes: 2, Flags: []string{"--forward-timeout", "10s"}, Limits: estimatedLimits})
	n, old := c.Nodes()[0], c.Nodes()[1]
	old.Program = release
	fixture.StartInRandomOrder(t, c.Nodes())
	c.WaitSettled(true)
	takenByOwner, owners := map[string]float64{n.ID: 9, old.ID: 12}, map[string]string{}
	for i := range 32 {
		settle := harness.Check{Limit: "input", Key: fmt.Sprint("key-", i), Cost: new(int64(-3)), Charge: true}
		queueEstimates(t, old, settle.Key, "input")
		if a, _ := old.Check(fixture.InTime(t), settle); a.Error == nil || a.Error.Code != "invalid_argument" {
			t.Errorf("the old node has answered %+v", a)
		}
		fixture.MustCheck(t, old, harness.Check{Limit: "input", Key: settle.Key}, -3) // which neither owner counts
		a := fixture.MustCheck(t, n, settle, -3)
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

// While two versions run, the death of a node costs what it always costs, whichever version the node has.
func TestKillWhileVersionsDiffer(t *testing.T) {
	for _, commit := range released.Commits(t) {
		t.Run(commit, func(t *testing.T) {
			before := harness.Released(t, commit)
			killing{rounds: 2, programs: []string{before, "", before}}.run(t)
		})
	}
}

func TestUsageBesideAnOldNode(t *testing.T) {
	c := harness.New(t, harness.Config{Nodes: 2, Limits: plainQuota})
	n, old := c.Nodes()[0], c.Nodes()[1]
	old.Program = harness.Released(t, "e8f5857")
	n.Start()
	old.Start()
	c.WaitSettled(false)
	used := fixture.ChargeKeys(t, n, 200, 1)
	expectGap(t, fixture.ExportUsage(t, n, "api"), used, export.OldVersion, old.ID)
	if log := old.Log(); strings.Contains(log, "is not served") {
		t.Errorf("the old node got a request that it does not know:\n%s", log)
	}
}
