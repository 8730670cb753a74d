//go:build linux && long

package cluster

import (
	"fmt"
	"slices"
	"testing"
	"time"

	"github.com/tokenring/tokenring/test/internal/fixture"
	"github.com/tokenring/tokenring/test/internal/speed"
	"github.com/tokenring/tokenring/test/support/harness"
	"github.com/tokenring/tokenring/test/support/wait"
)

// A settlingFleet runs the workers of the recipe, with a key and a vendor of its own.
type settlingFleet struct {
	*mockVendor
	size, binding int
}

func (f settlingFleet) String() string {
	return fmt.Sprintf("%d workers bound by %s", f.size, vendorLimitNames[f.binding])
}

// percentUsed returns how much of the vendor's binding limit was used in the time before now.
func (f settlingFleet) percentUsed(last time.Duration) float64 {
	var used float64
	for _, c := range f.callsSince(time.Now().Add(-last)) {
		if !c.refused {
			used += c.cost[f.binding]
		}
	}
	return 100 * used / (f.limits[f.binding].rate * last.Seconds())
}

// Fleets that estimate eight times too high use the vendor's binding limit, and no worker dies in an outage.
//
// make chaos measures the second minute of each size, which needs an idle machine: a degraded estimate is not refunded.
// Otherwise it is enough that eight workers once use half of the limit. Without settlements, they get a fifth at most.
func TestRecipeWorkersWithHighEstimates(t *testing.T) {
	measures := fixture.ChaosForm(false, true)
	if !measures {
		t.Parallel()
	}
	c := harness.Start(t, harness.Config{Nodes: 3, Limits: vendorRecipe(t)[0], Hasty: measures})
	owner := c.Nodes()[0]
	fleets := startSettlingFleets(t, c, owner)
	expectAllToCall := func() {
		t.Helper()
		since := time.Now()
		for _, f := range fleets {
			wait.For(t, time.Minute+harness.Slow, fmt.Sprint("a call of each of ", f), func() bool { return len(f.callsByWorker(since)) == f.size })
		}
	}

	if measures {
		time.Sleep(2 * time.Minute)
	} else {
		expectAllToCall()
		for _, f := range fleets {
			wait.For(t, 2*harness.Slow, fmt.Sprint(f, " to use half of them"), func() bool { return f.percentUsed(5*time.Second) >= 50 })
		}
	}
	for _, f := range fixture.ChaosForm(nil, fleets) {
		percent := f.percentUsed(time.Minute)
		t.Logf("%v used %.1f %% of them in the second minute, and %.1f %% in both", f, percent, f.percentUsed(2*time.Minute))
		if percent < 90 {
			t.Errorf("%v: expected 90 %%", f)
		}
	}

	owner.Kill()
	expectAllToCall()
	stallWithA429(t, c, fleets)
	expectAllToCall()
	for _, f := range fleets {
		f.assessRefusals(t)
	}
}

// startSettlingFleets starts fleets side by side, whose rates all have one owner.
func startSettlingFleets(t *testing.T, c *harness.Cluster, owner *harness.Node) (fleets []settlingFleet) {
	programs := installWorkers(t, c, fixture.ChaosForm(3*time.Second, time.Second))
	for _, size := range fixture.ChaosForm([]int{8}, []int{3, 8, 40}) {
		for binding, usage := range []int{ofRequests: 250, ofTokens: 500} {
			f := settlingFleet{recipeVendor(time.Minute, 5*time.Second), size, binding}
			f.usage, f.latency = usage, 200*time.Millisecond
			key := f.String()
			for fixture.OwnerOf(t, c, harness.Check{Limit: "tokens", Key: key}) != owner {
				key += "."
			}
			programs.start(t, f.mockVendor, key, size, func(int) (string, int) { return "settling", 8 * usage })
			fleets = append(fleets, f)
		}
	}
	for _, f := range fleets {
		wait.For(t, harness.Slow, "the first call", func() bool { return len(f.callsSince(time.Time{})) > 0 })
	}
	return fleets
}

func (f settlingFleet) assessRefusals(t *testing.T) {
	t.Helper()
	calls := f.callsSince(time.Time{})
	refused := len(slices.DeleteFunc(slices.Clone(calls), func(c vendorCall) bool { return !c.refused }))
	t.Logf("%v: the vendor refused %d of %d calls; a burst of %.0f would have allowed all",
		f, refused, len(calls), burstNeeded(calls, f.binding, f.limits[f.binding].rate))
	if 100*refused >= len(calls) {
		// On a busy machine, clients fail open.
		fixture.ChaosForm(speed.Errorf, testing.TB.Errorf)(t, "%v: expected under 1 %% of refusals", f)
	}
}

// stallWithA429 stalls all nodes for 10 s. Each process gets a 429 meanwhile, which it cannot report.
func stallWithA429(t *testing.T, c *harness.Cluster, fleets []settlingFleet) {
	for _, f := range fleets {
		f.hold()
	}
	for _, f := range fleets {
		wait.For(t, harness.Slow, "a call in each language", func() bool { return len(languagesOf(f.held())) == len(fleetLanguages) })
	}
	for _, n := range fixture.Running(c) {
		n.Stop()
		defer n.Continue()
	}
	for _, f := range fleets {
		f.beginOverload(time.Second)
	}
	time.Sleep(10 * time.Second)
}
