package nemesis

import (
	"context"
	"fmt"
	"math/rand/v2"
	"slices"
	"time"

	"github.com/tokenring/tokenring/test/support/harness"
	"github.com/tokenring/tokenring/test/support/wait"
)

// A Link is the way from one node to some ports of another.
type Link struct {
	From, To int
	Ports    harness.Ports
}

func (l Link) String() string {
	ports := map[harness.Ports]string{harness.PeerPort: ":peer", harness.GossipPort: ":gossip"}
	return fmt.Sprintf("%d>%d%s", l.From, l.To, ports[l.Ports])
}

// planLinks draws broken links that leave the nodes connected, also without the first one, which crashes.
func planLinks(r *rand.Rand, nodes []int) Step {
	ports := []harness.Ports{harness.BothPorts, harness.BothPorts, harness.PeerPort, harness.GossipPort}
	for {
		s, percent := Step{Kind: links, Nodes: []int{nodes[0]}, Reject: r.IntN(3) == 0}, 20+r.IntN(60)
		for _, from := range nodes {
			for _, to := range nodes {
				if from != to && r.IntN(100) < percent {
					s.Links = append(s.Links, Link{from, to, ports[r.IntN(len(ports))]})
				}
			}
		}
		if len(s.Links) > 0 && connected(nodes, s.Links) && connected(nodes[1:], s.Links) {
			return s
		}
	}
}

// connected reports whether links to peer ports, in any direction, still join the nodes.
func connected(nodes []int, broken []Link) bool {
	works := func(from, to int) bool {
		return !slices.ContainsFunc(broken, func(l Link) bool { return l.From == from && l.To == to && l.Ports&harness.PeerPort != 0 })
	}
	found := []int{nodes[0]}
	for i := 0; i < len(found); i++ {
		for _, n := range nodes {
			if !slices.Contains(found, n) && (works(found[i], n) || works(n, found[i])) {
				found = append(found, n)
			}
		}
	}
	return len(found) == len(nodes)
}

// breakLinks is step for broken links. Unlike other faults they have to be survived while they last: each node gets a decision
// for each key (invariant I13), each partition has its replica, and after a crash each has an owner again (I6).
func (r *run) breakLinks(s Step) bool {
	var broken []harness.Link
	for _, l := range s.Links {
		broken = append(broken, harness.Link{From: r.c.Nodes()[l.From-1], To: r.c.Nodes()[l.To-1], Ports: l.Ports})
	}
	f := Fault{Kind: links, What: s.String(), Begin: r.w.now()}
	r.c.Break(s.Reject, broken...)
	f.Struck = r.w.now()
	// A cluster that has yet to notice looks settled, so it is judged when the time is over.
	wait.For(r.t, harness.Slow, "the time to find relays", func() bool { return r.w.now() >= f.Struck+foundRelay })
	ok := r.within(f.Struck+foundRelay, r.undecided) && r.within(f.Struck+foundReplica, r.lacks)

	victim := r.nodes(s.Nodes)
	// To the nodes that cannot reach it, the crash looks like the loss of its host.
	crash := Fault{Kind: vanish, What: fmt.Sprint("kill ", s.Nodes[0], " beside these links"), Nodes: []string{victim[0].ID}}
	crash.Reach = r.s.reach(Step{Kind: kill, Nodes: s.Nodes}, len(r.running()), nil)
	crashes := ok && !crash.Halts
	if crashes {
		r.quiet()
		crash.Lag, crash.Begin = r.behind(kill, victim), r.w.now()
		killAtOnce(victim)
		r.w.ask(r.running())
		ok = r.within(crash.Begin+foundSilent, func() string { return r.c.Unsettled(false) }) && r.within(crash.Begin+foundSilent, r.undecided)
	}

	f.Lift = r.w.now()
	r.c.Heal()
	if crashes {
		victim[0].Restart()
	}
	f.End = r.w.now()
	f.Healed = r.healed()
	if r.faults = append(r.faults, f); crashes {
		crash.Lift, crash.End, crash.Healed = f.Lift, f.End, f.Healed
		r.faults = append(r.faults, crash)
	}
	return ok && f.Healed > 0 && r.recovers()
}

// within fails the test unless nothing is wrong at a time, with the margin of a busy machine.
func (r *run) within(deadline time.Duration, wrong func() string) bool {
	what := "it was not tested in time"
	if wait.Until(max(deadline-r.w.now(), 0)+margin, r.seldom(func() bool { what = wrong(); return what == "" })) != nil {
		r.t.Errorf("%8.3fs while links are broken: %s", r.w.now().Seconds(), what)
	}
	return what == ""
}

// undecided returns which running node is not ready or lacks a decision for some keys, or "".
func (r *run) undecided() string {
	for _, n := range r.running() {
		answers, err := harness.Checks(context.Background(), n.HTTP, harness.Keys("spent", "any-", 0, 100, 0))
		if err != nil || !n.Ready() || slices.ContainsFunc(answers, func(a harness.Answer) bool { return a.Degraded || a.Error != nil }) {
			return fmt.Sprintf("%s is not ready, or gets no decision for some keys (error: %v)", n.ID, err)
		}
	}
	return ""
}
