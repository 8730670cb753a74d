//go:build long

package cluster

import (
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/tokenring/tokenring/test/internal/fixture"
	"github.com/tokenring/tokenring/test/internal/speed"
	"github.com/tokenring/tokenring/test/support/harness"
	"github.com/tokenring/tokenring/test/support/wait"
)

const (
	// scarceKeys use up their quota during a cut, so they show what is allowed twice. ampleKeys never do, so they show
	// what the healing loses or counts twice.
	scarceKeys, ampleKeys = 90, 30
	asksPerKey            = 5 // in a second, on each side
	// noticing is how long a node that is cut off may go on deciding.
	noticing = 1500 * time.Millisecond
	// openQuota is the quota of the limit that fails open, and openKeys is the number of its keys.
	openQuota, openKeys = 60, 30
)

// cutLimits is the format of a limits file, given the quotas of scarce and open. No period ends during a test.
const cutLimits = `
limits:
  - {name: scarce, quota: %d/876000h, on_failure: deny}
  - {name: ample, quota: 1000000/876000h, on_failure: deny}
  - {name: open, quota: %d/876000h, on_failure: allow}
`

// A zoneCut is a network partition of six nodes. Nodes 0 and 1 are in one zone, 2 and 3 in the next, and so on.
type zoneCut struct {
	name            string
	side            []int // the nodes that are cut off
	sends, receives bool  // what the side still does
	linkByLink      bool  // it heals
}

// Six nodes in three zones run with --min-nodes 4, and a zone is cut off under load on both sides. A quota that fails
// closed holds, apart from the moment that the minority needs to notice. A limit that fails open gives each node of the
// minority its share. The majority goes on deciding, and usage is exact after healing.
func TestMinNodesHoldsTheLimitInASplit(t *testing.T) {
	harness.NeedHosts(t)
	lasts, cuts := 8*time.Second, []zoneCut{{name: "third zone", side: []int{4, 5}}}
	if fixture.Chaos {
		lasts, cuts = 25*time.Second, append(cuts,
			zoneCut{name: "second zone", side: []int{2, 3}},
			zoneCut{name: "first zone", side: []int{0, 1}},
			zoneCut{name: "even split", side: []int{3, 4, 5}},
			zoneCut{name: "the zone only sends", side: []int{4, 5}, sends: true},
			zoneCut{name: "the zone only receives", side: []int{4, 5}, receives: true},
			zoneCut{name: "healed link by link", side: []int{4, 5}, linkByLink: true},
		)
	}
	for _, cut := range cuts {
		t.Run(cut.name, func(t *testing.T) { cut.run(t, lasts) })
	}
}

// A cutRecord is what happened during a zoneCut.
type cutRecord struct {
	c       *harness.Cluster
	quota   int             // of limit scarce
	stopped []*harness.Node // the nodes that are below the minimum
	samples []fixture.Sample

	// The cut falls at some moment between begin and done. Healing begins at back.
	begin, done, back time.Time
	stalls            []time.Time // when a node noticed that the machine had not run it
}

func (z zoneCut) run(t *testing.T, lasts time.Duration) {
	const minimum = 4
	r := cutRecord{quota: int(lasts.Seconds()) * asksPerKey * 4 / 5} // either side alone asks for more
	c := harness.New(t, harness.Config{
		Nodes: 6, Hosts: true, Limits: fmt.Sprintf(cutLimits, r.quota, openQuota),
		Flags: []string{"--min-nodes", fmt.Sprint(minimum), "--forward-timeout", budget.String()},
	})
	firewall := c.Firewall()
	var side, rest []*harness.Node
	for i, n := range c.Nodes() {
		n.Start("--zone", fmt.Sprint("zone-", i/2))
		if slices.Contains(z.side, i) {
			side = append(side, n)
		} else {
			rest = append(rest, n)
		}
	}
	if r.c, r.stopped = c, side; len(rest) < minimum {
		r.stopped = c.Nodes()
	}
	c.WaitSettled(true)
	fixture.AwaitBelowMinNodes(t, c)

	const perSecond = (scarceKeys + ampleKeys) * asksPerKey
	var loads []*fixture.Load
	for _, nodes := range [][]*harness.Node{side, rest} {
		loads = append(loads, fixture.StartPacedLoad(t, scarceKeys+ampleKeys, time.Second/asksPerKey, nodes, cutCheck))
	}
	loads[0].Await(t, perSecond/2)

	var routes []harness.Route
	if !z.sends {
		routes = append(routes, harness.Route{From: side, To: rest})
	}
	if !z.receives {
		routes = append(routes, harness.Route{From: rest, To: side})
	}
	r.begin = time.Now()
	firewall.Drop(routes...)
	r.done = time.Now()
	fixture.AwaitBelowMinNodes(t, c, r.stopped...)
	opened := takeShares(t, r.stopped)
	time.Sleep(time.Until(r.done.Add(lasts))) // the length of the fault
	fixture.AwaitBelowMinNodes(t, c, r.stopped...)

	r.back = time.Now()
	if z.linkByLink {
		for _, a := range side {
			for _, b := range rest {
				firewall.HealLink(a, b)
				time.Sleep(noticing) // long enough for the nodes to act on each state of the network
			}
		}
	}
	healed := time.Now()
	firewall.Heal()
	fixture.AwaitBelowMinNodes(t, c)
	t.Logf("all nodes decide %v after healing", time.Since(healed).Round(time.Millisecond))
	c.WaitSettled(true)
	loads[0].Await(t, perSecond)
	r.samples = slices.Concat(loads[0].End(), loads[1].End())
	for _, n := range c.Nodes() {
		r.stalls = append(r.stalls, n.StoodStill()...)
	}
	t.Logf("the cut took %v to set; %s; %d stalls", r.done.Sub(r.begin).Round(time.Millisecond), fixture.Latencies(r.samples), len(r.stalls))

	r.assessAnswers(t)
	r.assessQuota(t)
	wait.For(t, harness.Slow, "owed usage to be delivered", func() bool { return fixture.SumOf(c, "tokenring_owed_operations") == 0 })
	r.assessUsage(t)
	for _, a := range fixture.AwaitDecided(t, c.Nodes()[0], harness.Keys("open", "open-", 0, openKeys, 0)) {
		if a.Used != opened {
			t.Errorf("%s has used %d, want the %d that nodes below the minimum allowed", a.Key, a.Used, opened)
		}
	}
}

// cutCheck gives each key a client of its own, so that checks that time out do not lower the load on other keys.
func cutCheck(key, _ int) harness.Check {
	if key < scarceKeys {
		return harness.Check{Limit: "scarce", Key: fmt.Sprint("scarce-", key)}
	}
	return harness.Check{Limit: "ample", Key: fmt.Sprint("ample-", key)}
}

// takeShares wants each of the nodes to allow a sixth of the limit that fails open. It returns what each key got in all.
func takeShares(t *testing.T, nodes []*harness.Node) int64 {
	t.Helper()
	const share = openQuota / 6
	for _, n := range nodes {
		for ask := range 2 * share {
			answers, err := harness.Checks(fixture.InTime(t), n.HTTP, harness.Keys("open", "open-", 0, openKeys, 1))
			if err != nil {
				t.Fatal(err)
			}
			if i := slices.IndexFunc(answers, func(a harness.Answer) bool { return !a.Degraded || a.Allowed != (ask < share) }); i >= 0 {
				t.Errorf("check %d at %s: %+v, want degraded answers that allow the first %d", ask+1, n.ID, answers[i], share)
				break
			}
		}
	}
	return int64(share * len(nodes))
}

func (r *cutRecord) isStopped(id string) bool {
	return slices.ContainsFunc(r.stopped, func(n *harness.Node) bool { return n.ID == id })
}

// nearStall reports whether the machine may have caused a degraded answer: while one of four nodes stalls, the others
// are below the minimum too.
func (r *cutRecord) nearStall(s fixture.Sample) bool {
	return slices.ContainsFunc(r.stalls, func(at time.Time) bool { return s.Overlaps(at.Add(-found), at.Add(found)) })
}

// assessAnswers wants no errors, no decision below the minimum, and no degraded answer in the majority after its failover.
func (r *cutRecord) assessAnswers(t *testing.T) {
	t.Helper()
	var decided, failover time.Duration // after the cut was set: the last decision of a stopped node, and the last degraded answer of another
	var wrong []fixture.Sample
	healing := 0 // degraded answers of the majority
	for _, s := range r.samples {
		sent := s.At.Add(-s.Took)
		switch {
		case s.Err != nil || s.Answer.Degraded && s.Answer.Allowed:
			wrong = append(wrong, s)
		case s.At.After(r.back):
			if s.Answer.Degraded && !r.isStopped(s.Asked) {
				healing++
			}
		case !s.Answer.Degraded && (r.isStopped(s.Asked) || r.isStopped(s.Answer.Node)):
			decided = max(decided, sent.Sub(r.done))
		case s.Answer.Degraded && !r.isStopped(s.Asked) && !r.nearStall(s):
			failover = max(failover, sent.Sub(r.done))
		}
	}
	for _, s := range wrong[:min(len(wrong), 5)] {
		t.Errorf("a caller of %s got %+v, %v, at %s; %d such answers", s.Asked, s.Answer, s.Err, s.At.Format("05.000"), len(wrong))
	}
	t.Logf("the minority went on deciding for %v; the majority was degraded for %v, and in %d answers during the healing",
		decided.Round(time.Millisecond), failover.Round(time.Millisecond), healing)
	if decided > noticing {
		t.Errorf("want no decision below the minimum after %v", noticing)
	}
	speed.Within(t, "the end of degraded answers in the majority", failover, found+margin)
}

// assessQuota wants each scarce key to be allowed at most its quota, and what the minority was asked before it noticed.
func (r *cutRecord) assessQuota(t *testing.T) {
	t.Helper()
	allowed, early := map[string]int{}, map[string]int{}
	for _, s := range r.samples {
		if !strings.HasPrefix(s.Key, "scarce") {
			continue
		}
		if s.Answer.Allowed {
			allowed[s.Key]++
		}
		if r.isStopped(s.Asked) && s.Overlaps(r.begin, r.done.Add(noticing)) {
			early[s.Key]++
		}
	}
	total, bound, most := 0, 0, 0
	for key, n := range allowed {
		total, bound, most = total+n, bound+r.quota+early[key], max(most, n)
		if n > r.quota+early[key] {
			t.Errorf("%s was allowed %d, want at most its quota of %d and %d early checks of the minority", key, n, r.quota, early[key])
		}
	}
	t.Logf("%d allowed where %d were available, want at most %d; at most %d of %d for one key", total, scarceKeys*r.quota, bound, most, r.quota)
	if len(allowed) != scarceKeys {
		t.Errorf("only %d of %d keys were ever allowed", len(allowed), scarceKeys)
	}
}

// assessUsage wants each key to have used exactly what it was allowed. A check that the policy denied may have reached its
// owner, whose answer was lost. It is cancelled in the background after healing, which no metric shows. The one exception is
// a key that an owner has denied before: its checks are not cancelled, although a refund may just have freed a token.
func (r *cutRecord) assessUsage(t *testing.T) {
	t.Helper()
	allowed, uncancelled := map[string]int64{}, map[string]int64{}
	for _, s := range r.samples {
		deniedBefore := func(o fixture.Sample) bool {
			return o.Key == s.Key && o.Asked == s.Asked && o.At.Before(s.At) && !o.Answer.Allowed && !o.Answer.Degraded
		}
		switch {
		case s.Answer.Allowed:
			allowed[s.Key]++
		case s.Answer.Degraded && s.At.After(r.back) && s.Took >= budget && slices.ContainsFunc(r.samples, deniedBefore):
			uncancelled[s.Key]++
		}
	}
	isRight := func(a harness.Answer) bool {
		return a.Used >= allowed[a.Key] && a.Used <= allowed[a.Key]+uncancelled[a.Key]
	}
	looks := slices.Concat(harness.Keys("scarce", "scarce-", 0, scarceKeys, 0), harness.Keys("ample", "ample-", scarceKeys, ampleKeys, 0))
	var wrong []harness.Answer
	err := wait.Until(harness.Slow, func() bool {
		wrong = slices.DeleteFunc(fixture.AwaitDecided(t, r.c.Nodes()[0], looks), isRight)
		return len(wrong) == 0
	})
	if err == nil {
		return
	}
	degraded := slices.DeleteFunc(slices.Clone(r.samples), func(s fixture.Sample) bool { return !s.Answer.Degraded || s.Took < budget/10 })
	for _, a := range wrong {
		t.Errorf("%s has used %d, want the %d that were allowed. The denied checks that waited:\n%s",
			a.Key, a.Used, allowed[a.Key], checksOf(a.Key, degraded, []fall{{victim: "the zone", at: r.begin, done: r.done}}))
	}
}
