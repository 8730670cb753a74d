//go:build long

package upgrade

import (
	"fmt"
	"net"
	"slices"
	"strings"
	"testing"

	"github.com/tokenring/tokenring/test/internal/fixture"
	"github.com/tokenring/tokenring/test/support/harness"
	"github.com/tokenring/tokenring/test/support/redistest"
	"github.com/tokenring/tokenring/test/support/released"
	"github.com/tokenring/tokenring/test/support/wait"
)

// firstWithQuotas is the first release with quotas, concurrency limits and --data.
const firstWithQuotas = "e8f5857"

// usageKeys is a number of keys of which every node owns some, in each limit.
const usageKeys = 24

// A tally takes one of 50 tokens from every kind of counter in each round.
type tally struct {
	t      *testing.T
	rounds int64
	leases []string
}

func (u *tally) round(n *harness.Node) {
	u.t.Helper()
	u.rounds++
	conn, err := net.Dial("tcp", n.RESP)
	if err != nil {
		u.t.Fatal(err)
	}
	defer conn.Close()
	redis, want := redistest.NewWire(u.t, conn), 50-u.rounds
	for i := range usageKeys {
		key := fmt.Sprint("key-", i)
		for _, limit := range []string{"rate", "quota", "slots", "edited"} {
			a, err := n.Check(fixture.InTime(u.t), harness.Check{Limit: limit, Key: key})
			if err != nil || a.Degraded || a.Remaining != want {
				u.t.Fatalf("round %d at %s: %+v, %v, want %d remaining", u.rounds, n.ID, a, err, want)
			}
			if limit == "slots" {
				u.leases = append(u.leases, a.Lease)
			}
		}
		redis.Expect(fmt.Sprintf("CL.THROTTLE %s 49 1 3600 -> [0 50 %d …", key, want))
		body := fmt.Appendf(nil, `{"domain":"shop","descriptors":[{"entries":[{"key":"user","value":%q}]}]}`, key)
		reply, err := harness.Do(fixture.InTime(u.t), "POST", "http://"+n.HTTP+"/json", body, nil)
		if err != nil || !strings.Contains(string(reply.Body), fmt.Sprintf(`"limitRemaining":%d,`, want)) {
			u.t.Fatalf("round %d of Envoy at %s: %s, %v, want %d remaining", u.rounds, n.ID, reply.Body, err, want)
		}
	}
}

// Quotas, open leases, edits and the counters of Envoy and of Redis clients survive a rolling upgrade, a rollback,
// and a full cluster restart from the release's --data directories or Redis keys.
func TestReleasedUsage(t *testing.T) {
	for _, commit := range released.Since(t, firstWithQuotas) {
		t.Run(commit+"/cluster", func(t *testing.T) { upgradeUsage(t, commit) })
		t.Run(commit+"/redis", func(t *testing.T) {
			upgradeUsage(t, commit, "--backend", "redis", "--redis-url", redistest.Start(t).URL())
		})
	}
}

func upgradeUsage(t *testing.T, commit string, flags ...string) {
	c := harness.New(t, harness.Config{
		Nodes: 3, Data: true, RESP: true, Limits: fixture.UsageLimits,
		Flags: slices.Concat(flags, []string{"--envoy-config", fixture.LimitsFile(t, fixture.UsageRules)}),
	})
	nodes, u := c.Nodes(), &tally{t: t}
	upgradeAndRollBack(t, c, commit, func() {
		nodes[0].Operate("PUT", "/v1/limits/edited", `{"quota":"50/876000h"}`)
		u.round(nodes[0])
	}, func(restarted *harness.Node) {
		u.round(restarted)
		u.round(nodes[(slices.Index(nodes, restarted)+1)%len(nodes)])
	})
	for i, lease := range u.leases {
		if held, err := nodes[i%len(nodes)].Release(fixture.InTime(t), lease); !held || err != nil {
			t.Fatalf("lease %d of %d was lost: %v", i, len(u.leases), err)
		}
	}
}

// upgradeAndRollBack starts a cluster as a release and calls fill. It then upgrades the cluster node by node, rolls it back,
// and ends with a full cluster restart as this version. It calls verify after each start.
func upgradeAndRollBack(t *testing.T, c *harness.Cluster, commit string, fill func(), verify func(restarted *harness.Node)) {
	old, nodes := harness.Released(t, commit), c.Nodes()
	start := func(program string, nodes ...*harness.Node) {
		for _, n := range nodes {
			n.Program = program
			n.Start()
		}
		c.WaitReady()
	}
	start(old, nodes...)
	fill()
	for _, program := range []string{"", old} {
		for _, n := range nodes {
			n.Leave()
			start(program, n)
			verify(n)
		}
	}
	for _, n := range nodes {
		n.BeginLeaving()
	}
	for _, n := range nodes {
		if err := n.Wait(); err != nil {
			t.Fatal(err)
		}
	}
	start("", nodes...)
	verify(nodes[0])
}

// v0.2.0 forwards the release of a made-up lease. An upgraded owner refunds nothing for it.
func TestForgedLeaseBesideAnOldNode(t *testing.T) {
	c := harness.New(t, harness.Config{Nodes: 2, Limits: fixture.UsageLimits})
	owner, old := c.Nodes()[0], c.Nodes()[1]
	old.Program = harness.Released(t, "e8f5857")
	owner.Start()
	old.Start()
	c.WaitReady()
	c.WaitSettled(true)
	tried := 0
	for i := range 2 * usageKeys {
		check := harness.Check{Limit: []string{"rate", "quota"}[i%2], Key: fmt.Sprint(i), Cost: new(int64(50))}
		if a, err := old.Check(fixture.InTime(t), check); err != nil || a.Node != owner.ID {
			continue
		}
		tried++
		check.Cost = nil
		held, failed := old.Release(fixture.InTime(t), harness.ForgedLease([16]byte{1}, check.Limit, check.Key))
		if a, err := old.Check(fixture.InTime(t), check); held || failed != nil || err != nil || a.Allowed || a.Degraded {
			t.Errorf("released %t, %v; then %+v, %v: want a denial", held, failed, a, err)
		}
	}
	if tried == 0 {
		t.Error("the upgraded node owns none of the keys")
	}
}

// All nodes are upgraded at once, and one goes on alone before the others bring their old directories.
func TestReleasedDirectoriesStartLate(t *testing.T) {
	c := harness.New(t, harness.Config{
		Nodes: 3, Data: true, RESP: true, Limits: fixture.UsageLimits, Flags: []string{"--envoy-config", fixture.LimitsFile(t, fixture.UsageRules)},
	})
	nodes, u := c.Nodes(), &tally{t: t}
	for _, n := range nodes {
		n.Program = harness.Released(t, "e8f5857")
		n.Start()
	}
	c.WaitReady()
	c.WaitSettled(true)
	nodes[0].Operate("PUT", "/v1/limits/edited", `{"quota":"50/876000h"}`)
	u.round(nodes[0])
	for _, n := range nodes {
		n.BeginLeaving()
	}
	for _, n := range nodes {
		if err := n.Wait(); err != nil {
			t.Fatal(err)
		}
	}
	for _, n := range nodes {
		n.Program = ""
		n.Start()
		wait.For(t, harness.Slow, n.ID+" to be ready", n.Ready)
	}
	c.WaitSettled(true)
	u.round(nodes[0])
}
