//go:build long

package cluster

import (
	"fmt"
	"testing"
	"time"

	"github.com/tokenring/tokenring/test/internal/fixture"
	"github.com/tokenring/tokenring/test/internal/speed"
	"github.com/tokenring/tokenring/test/support/harness"
	"github.com/tokenring/tokenring/test/support/wait"
)

// healing is how long after the end of a split each partition may have no holder or several.
const healing = 10 * time.Second

// Three nodes are split into two and one, and the split heals. Each side gives at most one burst, and the
// tokens that both have spent are added up.
func TestSplitAndHeal(t *testing.T) {
	harness.NeedHosts(t)
	c := harness.Start(t, harness.Config{Nodes: 3, Hasty: true, Hosts: true, Limits: loadLimits + "  - {name: ten, rate: 0, burst: 10}\n"})
	c.WaitSettled(true)
	nodes := c.Nodes()
	for _, kind := range []string{"both", "debt", "idle"} {
		fixture.Spend(t, nodes, kind, 2, true)
	}
	var g generations
	l := fixture.StartLoad(t, fixture.LoadClients, nodes, g.check)
	l.Await(t, 2000)

	begin := time.Now()
	c.Split(nodes[2])
	for _, side := range [][]*harness.Node{nodes[:2], nodes[2:]} {
		fixture.Spend(t, side, "probe", 1, true)
		took := time.Since(begin)
		t.Logf("%d of 3 nodes decide everything again after %v", len(side), took.Round(time.Millisecond))
		speed.Within(t, "the failover", took, found+margin)
	}
	for _, side := range [][]*harness.Node{nodes[:2], nodes[2:]} {
		for _, kind := range []string{"both", "debt"} {
			tokensLeft(t, side, kind) // a check on its way to another side could take a token later
		}
	}
	fixture.Spend(t, nodes[:2], "both", 3, true)
	fixture.Spend(t, nodes[2:], "both", 4, true)
	fixture.Spend(t, nodes[:2], "debt", 8, true)
	fixture.Spend(t, nodes[2:], "debt", 6, true)
	l.Await(t, 4000)

	back := time.Now()
	c.Heal()
	c.WaitSettled(false)
	took := time.Since(back)
	c.WaitSettled(true)
	l.Await(t, 4000)
	samples := l.End()
	t.Logf("one holder for each partition %v after healing, copies complete after %v",
		took.Round(time.Millisecond), time.Since(back).Round(time.Millisecond))
	speed.Within(t, "healing", took, healing)
	assessSplit(t, samples, begin, back, took)
	fixture.Spend(t, nodes, "both", 1, true) // 10 less 2 before the split, and 3 and 4 on its two sides
	fixture.Spend(t, nodes, "both", 1, false)
	fixture.Spend(t, nodes, "debt", 1, false)
	fixture.Spend(t, nodes, "idle", 8, true)
	fixture.Spend(t, nodes, "idle", 1, false)
}

// assessSplit wants each bucket to have given at most one burst on each side, or a single one if no check
// used it during the split. After healing no answer may be degraded.
func assessSplit(t *testing.T, samples []fixture.Sample, begin, back time.Time, took time.Duration) {
	t.Helper()
	type tally struct {
		allowed int
		during  bool
	}
	keys := map[string]*tally{}
	degraded, last := 0, time.Duration(0)
	for _, s := range samples {
		k := keys[s.Key]
		if k == nil {
			k = &tally{}
			keys[s.Key] = k
		}
		k.during = k.during || s.At.After(begin) && s.At.Add(-s.Took).Before(back.Add(took))
		switch {
		case s.Err != nil:
			t.Errorf("a caller of %s got %v at %s", s.Asked, s.Err, s.At.Format("05.000"))
		case s.Answer.Degraded:
			degraded++
			last = max(last, s.At.Sub(back))
		case s.Answer.Allowed:
			k.allowed++
		}
	}
	beyond, twice := 0, 0
	for name, k := range keys {
		most := fixture.TwentyBurst
		if k.during {
			most *= 2
		}
		if k.allowed > most {
			t.Errorf("%s gave %d, want at most %d", name, k.allowed, most)
		}
		if k.allowed > fixture.TwentyBurst {
			beyond, twice = beyond+k.allowed-fixture.TwentyBurst, twice+1
		}
	}
	t.Logf("%d buckets, %d gave %d beyond their limit; %d degraded answers, the last one %v after healing; %s",
		len(keys), twice, beyond, degraded, last.Round(time.Millisecond), fixture.Latencies(samples))
	speed.Within(t, "the end of degraded answers", last, took+margin)
	if twice == 0 {
		t.Error("no bucket was spent on both sides: the test has not seen a split")
	}
}

// A limit is edited on both sides of a split. After healing all nodes have the same limits, and each bucket
// goes by them and lacks the tokens that were spent on either side.
func TestEditsOnBothSidesOfASplit(t *testing.T) {
	t.Parallel()
	harness.NeedHosts(t)
	c := harness.Start(t, harness.Config{Nodes: 3, Hosts: true, Limits: "limits: [{name: ten, rate: 0, burst: 10}]"})
	c.WaitSettled(true)
	nodes := c.Nodes()
	fixture.Spend(t, nodes, "key", 2, true)
	c.Split(nodes[2])
	nodes[0].Operate("PUT", "/v1/limits/ten", `{"rate":0,"burst":11}`)
	nodes[2].Operate("PUT", "/v1/limits/ten", `{"rate":0,"burst":12}`)
	nodes[2].Operate("PUT", "/v1/limits/ten", `{"rate":0,"burst":13}`) // the side with more edits wins
	nodes[0].Operate("PUT", "/v1/limits/ten/overrides?key=key-0", `{"burst":14}`)
	fixture.Spend(t, nodes[:2], "key", 3, true)
	fixture.Spend(t, nodes[2:], "key", 4, true)
	c.Heal()
	c.WaitSettled(true)
	wait.For(t, harness.Slow, "all nodes to have the same limits", func() bool {
		limits := nodes[0].Operate("GET", "/v1/limits", "")
		return limits == nodes[1].Operate("GET", "/v1/limits", "") && limits == nodes[2].Operate("GET", "/v1/limits", "")
	})
	for i := range fixture.SplitKeys {
		burst := int64(13)
		if i == 0 {
			burst = 14
		}
		a, err := nodes[i%3].Check(fixture.InTime(t), harness.Check{Limit: "ten", Key: fmt.Sprintf("key-%d", i), Cost: new(int64)})
		if err != nil || a.Burst != burst || a.Remaining != burst-2-3-4 {
			t.Errorf("%+v, %v, want %d of %d left", a, err, burst-2-3-4, burst)
		}
	}
}
