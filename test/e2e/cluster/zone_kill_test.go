package cluster

import (
	"slices"
	"strconv"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/tokenring/tokenring/ring"
	"github.com/tokenring/tokenring/test/internal/speed"
	"github.com/tokenring/tokenring/test/support/harness"
	"github.com/tokenring/tokenring/test/support/long"
)

// Six nodes run in three zones under load. A zone is killed and started again, and then a single node, whose
// successors have to fetch replicas from other zones. No bucket loses or gains usage, leases can still be released, and
// callers of the other nodes get no error.
func TestZoneKill(t *testing.T) {
	long.Only(t)
	c := newZoned(t, harness.Config{}, "a", "a", "b", "b", "c", "c")
	c.start(c.Nodes()...)
	u := usageOf(chaosForm(20_000, 100_000), "user:", nil)
	leases := u.take(t, c.Nodes())
	c.awaitReplicas(t)

	rounds := [][]*harness.Node{c.in("a"), c.in("b")[:1]}
	if full {
		rounds = append(rounds, c.in("b"), c.in("c"))
		for _, n := range c.Nodes()[1:] {
			rounds = append(rounds, []*harness.Node{n})
		}
	}
	var g generations
	l := startLoad(t, loadClients/2, c.Nodes(), func(client, i int) harness.Check {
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
			l.ask(c.Nodes()...)
		}
		l.await(t, 500)
		c.awaitZoneCopies(t)
		falls = append(falls, killTogether(t, victims)...)
		l.ask(running(c.Cluster)...)
		answers := askInShares(t, running(c.Cluster), probes)
		killed, decided := falls[len(falls)-1].at, time.Now()
		failovers = append(failovers, [2]time.Time{killed, decided})
		took, what := decided.Sub(killed), "the kill of "+namesOf(victims)
		if i := slices.IndexFunc(answers, func(a harness.Answer) bool { return a.Degraded || !a.Allowed }); i >= 0 {
			t.Errorf("after %s, partition %d answered %+v", what, i, answers[i])
		}
		t.Logf("after %s, all %d partitions had decided within %v", what, len(probes), took.Round(time.Millisecond))
		speed.Within(t, "the failover", took, time.Second)
		u.audit(t, running(c.Cluster), what)
	}
	samples := l.end()
	// A quota check that is in flight when its owner dies is not sent again, so its answer is degraded.
	others := slices.DeleteFunc(slices.Clone(samples), func(s sample) bool {
		return s.answer.Degraded && s.answer.Limit == "quota" &&
			slices.ContainsFunc(failovers, func(f [2]time.Time) bool { return s.overlaps(f[0], f[1]) })
	})
	t.Logf("%d quota checks in flight got a degraded answer", len(samples)-len(others))
	assessCallers(t, others, falls)
	assessLosses(t, samples, falls)
	for _, lease := range leases[:200] {
		if found, err := running(c.Cluster)[0].Release(inTime(t), lease); !found || err != nil {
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

// killTogether is bringDown for nodes that are killed at the same moment.
func killTogether(t *testing.T, victims []*harness.Node) (falls []fall) {
	asked := time.Now()
	for _, n := range victims {
		falls = append(falls, fall{victim: n.ID, window: crashWindow + lagOf(t, n)})
	}
	at := time.Now()
	var falling sync.WaitGroup
	for i, n := range victims {
		falling.Go(func() {
			n.Kill()
			falls[i].at, falls[i].done = at, time.Now()
			falls[i].window += at.Sub(asked)
		})
	}
	falling.Wait()
	return falls
}

func namesOf(nodes []*harness.Node) string {
	var ids []string
	for _, n := range nodes {
		ids = append(ids, n.ID)
	}
	return strings.Join(ids, " and ")
}

// When all nodes start again from their snapshots, the replicas go to other zones again. After one zone is lost, the
// other two protect each other.
func TestZonesAfterAFullRestart(t *testing.T) {
	onlyFull(t)
	c := newZoned(t, harness.Config{Data: true, Flags: []string{"--snapshot", "1s"}}, "a", "a", "b", "b", "c", "c")
	c.start(c.Nodes()...)
	u := usageOf(100_000, "user:", nil)
	u.take(t, c.Nodes())
	leaveAll(t, &load{}, c.Nodes())
	c.start(c.Nodes()...)
	u.audit(t, c.Nodes(), "SIGTERM and a restart of all nodes")

	awaitSnapshots(t, c.Nodes())
	killTogether(t, c.Nodes())
	c.start(c.Nodes()...)
	u.audit(t, c.Nodes(), "SIGKILL and a restart of all nodes")

	for _, zone := range []string{"a", "b"} {
		c.awaitZoneCopies(t)
		killTogether(t, c.in(zone))
		c.WaitSettled(true)
		u.audit(t, running(c.Cluster), "the kill of zone "+zone)
	}
	c.start(slices.Concat(c.in("a"), c.in("b"))...)
	u.audit(t, c.Nodes(), "the return of both zones with their snapshots")
}

// A node of a release without zones runs beside four nodes in two zones. Those warn of it, and still keep their replicas
// in the other zone. The kill of any one node loses nothing, and after its upgrade neither does that of a zone.
func TestZonesBesideAnOldNode(t *testing.T) {
	onlyFull(t)
	c := newZoned(t, harness.Config{}, "a", "a", "b", "b", "")
	old := c.in("")[0]
	old.Program = harness.Released(t, "e8f5857")
	c.start(c.Nodes()...)
	u := usageOf(30_000, "user:", nil)
	u.take(t, c.Nodes())
	waitForLog(t, c.Nodes()[0], "Nodes without a zone", "check=zones")
	for _, n := range c.Nodes()[:4] {
		if exposed := n.Metric(withoutZoneCopy); exposed > 0 {
			t.Errorf("%s has %v partitions without a replica in another zone", n.ID, exposed)
		}
	}
	c.killEach(t, u, c.Nodes()...)

	old.Leave()
	old.Program, c.zones[old.ID] = "", "a"
	c.start(old)
	c.awaitZoneCopies(t)
	killTogether(t, c.in("a"))
	c.WaitSettled(true)
	u.audit(t, running(c.Cluster), "the upgrade and the kill of zone a")
}
