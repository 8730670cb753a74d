package nemesis

import (
	"fmt"
	"slices"
	"testing"
	"time"

	"github.com/tokenring/tokenring/test/support/harness"
	"github.com/tokenring/tokenring/test/support/wait"
)

// run is one schedule while it runs.
type run struct {
	t      testing.TB
	s      Schedule
	c      *harness.Cluster
	w      *workload
	faults []Fault
	lags   map[*harness.Node][]lagCount // lag counts of each node when the last fault had healed
}

// Run makes the faults of a schedule happen to a cluster, and returns the history. It ends early if the
// cluster does not heal. With unsteady, the wall clocks of the nodes jump.
func Run(t testing.TB, s Schedule, unsteady bool) History {
	t.Helper()
	limits, file := limitsOf(s)
	c := harness.New(t, harness.Config{
		Hosts: true, Unsteady: unsteady, Limits: file, Data: true,
		Flags: []string{"--forward-timeout", budget.String(), "--snapshot", snapshot.String()},
	})
	r := &run{t: t, s: s, c: c}
	for range s.Nodes {
		r.add()
	}
	c.StartAll()
	c.WaitSettled(true)
	r.w = startWorkload(t, s.Clients, limits, c.Nodes())
	defer r.w.end()
	r.recovers()
	r.spend()
	r.quiet()
	for _, step := range s.Steps {
		if !r.step(step) {
			break
		}
		r.quiet()
	}
	faults := append(r.faults, r.stalls()...)
	slices.SortFunc(faults, func(a, b Fault) int { return int(a.Begin - b.Begin) })
	h := History{Answers: r.w.end(), Faults: faults}
	r.audit(faults)
	return h
}

// add adds a node with the settings of the schedule. They are in its environment, so that every start has them.
func (r *run) add() {
	n := r.c.Add()
	if r.s.Zones {
		n.Env = append(n.Env, "TOKENRING_ZONE="+zoneOf(len(r.c.Nodes())))
	}
	if r.s.Minimum > 0 {
		n.Env = append(n.Env, fmt.Sprint("TOKENRING_MIN_NODES=", r.s.Minimum))
	}
}

// stalls returns a fault for each time at which a node found that it had stood still, although the schedule
// had not stopped it. That is the fault of a busy machine. The nodes do not say how long it lasted, so two
// seconds are assumed.
func (r *run) stalls() (faults []Fault) {
	for _, n := range r.c.Nodes() {
		for _, at := range n.StoodStill() {
			// An unsteady clock is wrong by whole hours, and no schedule takes half an hour.
			end := at.Sub(r.w.begin)
			end -= end.Round(time.Hour)
			f := Fault{Kind: stall, Nodes: []string{n.ID}, End: end, What: n.ID + " stood still, since the machine is busy"}
			f.Begin, f.Healed = f.End-2*time.Second, f.End+foundSilent
			stopped := func(s Fault) bool {
				return (s.Kind == stop || s.Kind == stopZone) && slices.Contains(s.Nodes, n.ID) && f.End > s.Begin && f.End < s.healed()
			}
			if f.Healed > 0 && !slices.ContainsFunc(r.faults, stopped) {
				faults = append(faults, f)
			}
		}
	}
	return faults
}

// quiet lets the clients ask without a fault for half a second, and for at least 100 checks.
func (r *run) quiet() {
	r.lags = map[*harness.Node][]lagCount{}
	for _, n := range r.running() {
		r.lags[n] = lagCounts(n)
	}
	from, least := r.w.now(), r.w.count.Load()+100
	wait.For(r.t, harness.Slow, "checks without a fault", func() bool { return r.w.now() > from+time.Second/2 && r.w.count.Load() > least })
}

// step makes one fault happen and lifts it. It returns false if the cluster has not healed then.
func (r *run) step(s Step) bool {
	if s.Kind == links {
		return r.breakLinks(s)
	}
	f := Fault{Kind: s.Kind, What: s.String(), Sides: len(s.Sides)}
	if s.Kind == join {
		r.add()
	}
	hit := r.nodes(slices.Concat(append(s.Sides, s.Nodes)...))
	for _, n := range hit {
		f.Nodes = append(f.Nodes, n.ID)
	}
	f.Reach = r.s.reach(s, len(r.running()), func(n int) string { return r.c.Nodes()[n-1].ID })
	if rules[s.Kind].forgets || len(f.Minority) > 0 {
		f.Lag = r.behind(s.Kind, hit)
	}
	f.Begin = r.w.now()
	lift := r.strike(s, hit)
	f.Struck = r.w.now()
	if zone := s.zone(); zone != nil && !f.Halts {
		r.survives(s, r.nodes(zone))
	}
	wait.For(r.t, harness.Slow, "the time that a fault lasts", func() bool { return r.w.now() >= f.Begin+s.Lasts })
	f.Lift = r.w.now()
	lift()
	f.End = r.w.now()
	f.Healed = r.healed()
	r.faults = append(r.faults, f)
	return f.Healed > 0 && r.recovers()
}

// healed waits until the cluster has healed from a fault that was just lifted, and returns Fault.Healed.
func (r *run) healed() time.Duration {
	held := time.Duration(0)
	if wait.Until(healing, r.seldom(func() bool {
		if held == 0 && r.ready() && r.c.Unsettled(false) == "" {
			held = r.w.now()
			r.w.ask(r.running())
		}
		return held > 0 && r.w.lit()
	})) != nil {
		return 0
	}
	return max(held, time.Duration(r.w.dark.Load()))
}

// recovers waits until the cluster can take the next fault, and fails the test if it does not get there.
func (r *run) recovers() bool {
	lacks := ""
	if wait.Until(harness.Slow, r.seldom(func() bool { lacks = r.lacks(); return lacks == "" })) != nil {
		r.t.Errorf("%8.3fs the cluster has not recovered within %v: %s", r.w.now().Seconds(), harness.Slow, lacks)
	}
	return lacks == ""
}

// lacks returns what is still wrong with the cluster, or "". No schedule has zones so uneven that a replica has to
// stay in the zone of its owner.
func (r *run) lacks() string {
	if wrong := r.c.Unsettled(true); wrong != "" {
		return wrong
	}
	for _, n := range r.running() {
		for _, metric := range []string{"tokenring_partitions_without_zone_copy", "tokenring_below_min_nodes"} {
			if value := n.Metric(metric); value != 0 {
				return fmt.Sprintf("%s is %v at %s", metric, value, n.ID)
			}
		}
	}
	return ""
}

// ready reports whether all running nodes are ready. Until then partitions may still move to a node that was
// started again, although each has one holder.
func (r *run) ready() bool {
	return !slices.ContainsFunc(r.running(), func(n *harness.Node) bool { return !n.Ready() })
}

// behind returns for how long the copies of what nodes decide may lack a decision. If all nodes are killed,
// these are the copies on disk.
func (r *run) behind(k kind, hit []*harness.Node) (longest time.Duration) {
	if k == killAll {
		return r.unsaved(hit)
	}
	for _, n := range hit {
		longest = max(longest, r.lag(n))
	}
	return longest
}

// seldom lets a condition be tried only five times a second. Nodes that often have to report their partitions
// have less time to heal.
func (r *run) seldom(cond func() bool) func() bool {
	next := time.Duration(0)
	return func() bool {
		if r.w.now() < next {
			return false
		}
		met := cond()
		next = r.w.now() + time.Second/5
		return met
	}
}

// strike makes a fault happen, and returns a function that lifts it. Clients go on to ask nodes that do not
// reach each other, but no nodes that are down. That is what a load balancer does once its health checks have
// failed.
func (r *run) strike(s Step, hit []*harness.Node) (lift func()) {
	others := r.without(hit)
	again := func() {
		for _, n := range hit {
			n.Restart()
		}
	}
	switch s.Kind {
	case join:
		hit[0].Start()
	case leave, restart:
		r.w.ask(others)
		hit[0].Leave()
		if s.Kind == restart {
			return again
		}
	case kill, killTwo, killZone:
		killAtOnce(hit)
		r.w.ask(others)
		return again
	case leaveAll:
		r.leaveAll(s.Lasts)
		return func() { r.startAll(hit) }
	case killAll:
		killAtOnce(hit)
		return func() { r.startAll(hit) }
	case vanish:
		r.c.Split(hit...)
		hit[0].Kill()
		r.w.ask(others)
		return func() { r.c.Heal(); again() }
	case stop, stopZone:
		for _, n := range hit {
			n.Stop()
		}
		r.w.ask(others)
		return func() {
			for _, n := range hit {
				n.Continue()
			}
		}
	case split, cutZone:
		for _, side := range s.Sides[1:] {
			r.c.Split(r.nodes(side)...)
		}
		return r.c.Heal
	case reject:
		for _, side := range s.Sides[1:] {
			r.c.Reject(r.nodes(side)...)
		}
		return r.c.Heal
	case oneWay:
		r.c.Lose(100, hit[:1], hit[1:])
		return r.c.Heal
	case slow:
		r.c.Delay(200*time.Millisecond, hit, others)
		r.c.Delay(200*time.Millisecond, others, hit)
		return r.c.Heal
	case flaky:
		r.c.Lose(30, hit, others)
		r.c.Lose(30, others, hit)
		return r.c.Heal
	}
	return func() {}
}

func (r *run) running() []*harness.Node {
	return slices.DeleteFunc(r.c.Nodes(), func(n *harness.Node) bool { return !n.Running() })
}

// without returns the running nodes except some.
func (r *run) without(some []*harness.Node) []*harness.Node {
	return slices.DeleteFunc(r.running(), func(n *harness.Node) bool { return slices.Contains(some, n) })
}

// nodes returns the nodes that a schedule numbers from 1.
func (r *run) nodes(numbers []int) (nodes []*harness.Node) {
	for _, n := range numbers {
		nodes = append(nodes, r.c.Nodes()[n-1])
	}
	return nodes
}
