//go:build long

package cluster

import (
	"slices"
	"strconv"
	"strings"
	"testing"
	"time"

	"github.com/tokenring/tokenring/ring"
	"github.com/tokenring/tokenring/test/internal/fixture"
	"github.com/tokenring/tokenring/test/internal/speed"
	"github.com/tokenring/tokenring/test/support/harness"
)

// Six nodes run in three zones under load. A zone is killed and started again, and then a single node, whose
// successors have to fetch replicas from other zones. No bucket loses or gains usage, leases can still be released, and
// callers of the other nodes get no error.
func TestZoneKill(t *testing.T) {
	c := newZoned(t, harness.Config{}, "a", "a", "b", "b", "c", "c")
	c.start(c.Nodes()...)
	u := usageOf(fixture.ChaosForm(20_000, 100_000), "user:", nil)
	leases := u.take(t, c.Nodes())
	c.awaitReplicas(t)

	rounds := [][]*harness.Node{c.in("a"), c.in("b")[:1]}
	if fixture.Chaos {
		rounds = append(rounds, c.in("b"), c.in("c"))
		for _, n := range c.Nodes()[1:] {
			rounds = append(rounds, []*harness.Node{n})
		}
	}
	var g generations
	l := fixture.StartLoad(t, fixture.LoadClients/2, c.Nodes(), func(client, i int) harness.Check {
		check := g.check(client, i)
		check.Limit = zoneKinds[ring.Partition("", check.Key)%len(zoneKinds)] // the same one for each check of a key
		return check
	})
	probes := onePerPartition()
	var falls []fall
	var failovers [][2]time.Time
	for round, victims := range rounds {
		if round > 0 {
			c.start(rounds[round-1]...)
			l.Ask(c.Nodes()...)
		}
		l.Await(t, 500)
		c.awaitZoneCopies(t)
		falls = append(falls, killTogether(t, victims)...)
		l.Ask(fixture.Running(c.Cluster)...)
		answers := askInShares(t, fixture.Running(c.Cluster), probes)
		killed, decided := falls[len(falls)-1].at, time.Now()
		failovers = append(failovers, [2]time.Time{killed, decided})
		took, what := decided.Sub(killed), "the kill of "+namesOf(victims)
		if i := slices.IndexFunc(answers, func(a harness.Answer) bool { return a.Degraded || !a.Allowed }); i >= 0 {
			t.Errorf("after %s, partition %d answered %+v", what, i, answers[i])
		}
		t.Logf("after %s, all %d partitions had decided within %v", what, len(probes), took.Round(time.Millisecond))
		speed.Within(t, "the failover", took, time.Second)
		u.audit(t, fixture.Running(c.Cluster), what)
	}
	samples := l.End()
	// A quota check that is in flight when its owner dies is not sent again, so its answer is degraded.
	others := slices.DeleteFunc(slices.Clone(samples), func(s fixture.Sample) bool {
		return s.Answer.Degraded && s.Answer.Limit == "quota" &&
			slices.ContainsFunc(failovers, func(f [2]time.Time) bool { return s.Overlaps(f[0], f[1]) })
	})
	t.Logf("%d quota checks in flight got a degraded answer", len(samples)-len(others))
	assessCallers(t, others, falls)
	assessLosses(t, samples, falls)
	for _, lease := range leases[:200] {
		if found, err := fixture.Running(c.Cluster)[0].Release(fixture.InTime(t), lease); !found || err != nil {
			t.Fatalf("release of a lease from before the kills: found %t, %v", found, err)
		}
	}
}

// onePerPartition returns a peek for each partition, in their order.
func onePerPartition() []harness.Check {
	checks := make([]harness.Check, ring.Partitions)
	for i, missing := 0, len(checks); missing > 0; i++ {
		key := "probe-" + strconv.Itoa(i)
		if c := &checks[ring.Partition("rate", key)]; c.Key == "" {
			*c = harness.Check{Limit: "rate", Key: key, Cost: new(int64)}
			missing--
		}
	}
	return checks
}

func namesOf(nodes []*harness.Node) string {
	var ids []string
	for _, n := range nodes {
		ids = append(ids, n.ID)
	}
	return strings.Join(ids, " and ")
}
