package nemesis

import (
	"context"
	"fmt"
	"slices"
	"time"

	"github.com/tokenring/tokenring/test/support/harness"
)

// The audit is that of package simulation, on real processes. The n-th operation on a key costs 4^n tokens, so each
// base-4 digit of its usage says how often one operation has counted.

const (
	digits     = 15 // operations on a key
	keysAtOnce = 5  // of a client, so that each key lives through a fault or two
)

// A ledger has what one client was told about a quota that is only partly used, and about leases.
type ledger struct{ entries []entry }

// An entry is a take or a charge of the limit plan, or the last operation on a key of the limit jobs.
type entry struct {
	Answer
	limit             string
	charged, released bool
}

// keep makes calls until ctx ends.
func (l *ledger) keep(ctx context.Context, w *workload, client int) {
	tick := time.NewTicker(200 * time.Millisecond)
	defer tick.Stop()
	var leases []harness.Answer
	for i := 0; ctx.Err() == nil; i++ {
		<-tick.C
		nodes := *w.nodes.Load()
		n, round := nodes[(client+i+i/keysAtOnce)%len(nodes)], i/keysAtOnce
		key := fmt.Sprintf("%d-%d-%d", client, round/digits, i%keysAtOnce)
		e, _ := call(w, n, harness.Check{Limit: "plan", Key: key, Cost: new(int64(1) << (round % digits * 2)), Charge: i%3 > 0})
		l.entries = append(l.entries, e)
		if i%7 > 0 {
			continue
		}
		e, got := call(w, n, harness.Check{Limit: "jobs", Key: fmt.Sprint(client, "-", i), Cost: new(int64(1))})
		if got.Lease == "" || i%2 == 0 {
			l.entries = append(l.entries, e)
		} else if leases = append(leases, got); len(leases) > 1 { // some snapshots have the oldest one by now
			l.entries, leases = append(l.entries, release(w, n, leases[0])), leases[1:]
		}
	}
}

func call(w *workload, n *harness.Node, c harness.Check) (entry, harness.Answer) {
	start := w.now()
	got, err := n.Check(context.Background(), c)
	return entry{limit: c.Limit, charged: c.Charge, Answer: Answer{
		Key: c.Key, Cost: int(*c.Cost), Asked: n.ID, Decided: got.Node, Start: start, End: w.now(),
		Allowed: got.Allowed, Degraded: got.Degraded, Err: err,
	}}, got
}

func release(w *workload, n *harness.Node, held harness.Answer) entry {
	start := w.now()
	_, err := n.Release(context.Background(), held.Lease)
	return entry{limit: "jobs", released: true, Answer: Answer{Key: held.Key, Cost: 1, Asked: n.ID, Start: start, End: w.now(), Err: err}}
}

// destroys reports whether a fault may have destroyed every copy of an operation. Stalls and splits destroy nothing.
func (f Fault) destroys(e *entry) bool {
	behind := crashWindow + f.Lag
	switch f.Kind {
	case killTwo: // only the disks are left
		behind += snapshot + margin
	case kill, killAll, killZone, vanish:
	case leaveAll: // an owed release may find no owner
		return e.released && e.meets(f.Begin, f.End)
	default:
		return false
	}
	return (e.released || slices.Contains(f.Nodes, e.Decided)) && e.meets(f.Begin-behind, f.lifting())
}

// orphans reports whether a fault may have lost a charge that a node owed. It has if it ended that node, or the owner
// soon after the charge was paid.
func (f Fault) orphans(e *entry, paid time.Duration) bool {
	ends := slices.Contains([]kind{leave, restart, kill, killTwo, leaveAll, killAll, killZone, vanish}, f.Kind)
	endsOwner := !rules[f.Kind].planned && f.Begin < paid+snapshot+margin
	return ends && f.healed() > e.Start && (slices.Contains(f.Nodes, e.Asked) || endsOwner)
}

// owed reports whether a node has promised to apply an operation later, and no fault excuses it.
func (e *entry) owed(faults []Fault) bool {
	paid := e.End
	for _, f := range faults {
		if f.Begin < e.End {
			paid = max(paid, f.healed())
		}
	}
	return e.charged && e.Degraded && !slices.ContainsFunc(faults, func(f Fault) bool { return f.orphans(e, paid) })
}

// audit reads every key of the ledgers, and checks both directions.
func (r *run) audit(faults []Fault) {
	n, used := r.running()[0], map[string]int64{}
	exact, excused, owed, unpaid, reported := 0, 0, 0, 0, 0
	for _, n := range r.running() { // in this order, since a debt that is dropped moves from one to the other
		reported += int(n.Metric("tokenring_owed_operations"))
		reported += int(n.Metric("tokenring_unconfirmed_operations_total"))
	}
	for _, l := range r.w.ledgers {
		for _, e := range l.entries {
			if _, read := used[e.Key]; !read {
				got, err := n.Check(context.Background(), harness.Check{Limit: e.limit, Key: e.Key, Cost: new(int64)})
				if err != nil || got.Degraded {
					r.t.Errorf("read %s after the last fault: %+v, %v", e.Key, got, err)
					return
				}
				used[e.Key] = got.Burst - got.Remaining
			}
			times := used[e.Key] / int64(e.Cost) & 3
			if e.released {
				times = 1 - times
			}
			destroyed := slices.ContainsFunc(faults, func(f Fault) bool { return f.destroys(&e) })
			if e.owed(faults) {
				owed++
			}
			switch {
			case times == 1:
				exact++
			case times == 0 && e.owed(faults):
				unpaid++
			case times == 0 && (e.Err != nil || e.Degraded || destroyed):
				excused++
			default:
				r.t.Errorf("%+v counts %d times", e, times)
			}
		}
	}
	r.t.Logf("audit: %d operations count once; %d that failed, were degraded or died with their nodes do not count", exact, excused)
	r.t.Logf("audit: %d of %d owed charges do not count, and the metrics report %d", unpaid, owed, reported)
	if unpaid > reported {
		r.t.Error("owed charges were lost without a report")
	}
}
