package simulation

import (
	"cmp"
	"context"
	"fmt"
	"maps"
	"slices"
	"sync"
	"time"

	"github.com/tokenring/tokenring/bucket"
	"github.com/tokenring/tokenring/node/usage"
)

const (
	// unsavedFor bounds the age of the usage that a crash can destroy while all disks work. Stalls do not count.
	unsavedFor = 2 * time.Second
)

// An ending says how a process has ended.
type ending struct {
	ended    time.Time // zero while it runs
	graceful bool      // it was not killed, not even after its goodbye
	owed     time.Time // when it last owed billed operations
	doubted  bool      // see missesDoubt
	awaited  time.Time // when an old debt may last have been on its way to it
}

// indebted reports whether a process has ended so soon after it owed billed operations that its last status may still say so.
func (p *process) indebted() bool {
	return p.owed.Equal(p.ended) || !p.graceful && p.ended.Sub(p.owed) <= unsavedFor
}

// missesDoubt reports whether a process has ended, and no crash accounts for an operation that has been in doubt at it since a time.
func (p *process) missesDoubt(since time.Time) bool {
	return !p.ended.IsZero() && (p.left.Load() || p.ended.Sub(since) > unsavedFor/2)
}

// noteLoss enters that a fault has destroyed the last copy of an operation, and holds that to the bound of the log.
func (c *cluster) noteLoss(e *entry, ended []*process) {
	if e.excused || c.machines[0].disk == nil || c.diskFaults || e.known != confirmed || !e.lasting() {
		return
	}
	c.sum.bounded.Add(1)
	if !slices.ContainsFunc(ended, func(p *process) bool { return min(time.Since(e.answered), time.Since(p.resumes)) <= unsavedFor }) {
		c.failf("a crash has destroyed %v, which was confirmed %v ago", e, time.Since(e.answered))
	}
}

// noteAcquaintances records which processes have been in one settled cluster for long enough to have saved each other's existence.
// No report can know of the others.
func (c *cluster) noteAcquaintances() {
	connected := time.Since(c.watch.lost) >= unsavedFor && c.net.whole()
	if !c.replicated() || !connected || len(c.processes) != c.acquainted {
		c.together, c.acquainted = time.Now(), len(c.processes)
		return
	}
	if time.Since(c.together) > unsavedFor {
		shareKnowledge(c.running())
	}
}

func shareKnowledge(among []*process) {
	all := map[*process]bool{}
	for _, p := range among {
		maps.Copy(all, p.knows)
	}
	for _, p := range among {
		p.knows, p.hasCompared = all, len(among) > 1
	}
}

// recall gives a new process the knowledge of the last one on its machine, if the disk has kept that.
func (c *cluster) recall(p *process) {
	p.knows = map[*process]bool{p: true}
	for _, last := range slices.Backward(c.processes) {
		if last.machine != p.machine {
			continue
		}
		if p.disk != nil && p.wiped.Before(last.started) && !last.diskFailed.Load() {
			maps.Copy(p.knows, last.knows)
		}
		return
	}
}

// allowers returns the processes that may have allowed a check: the node that has owed it, or its owner. A response names only the id
// of an owner, which can have restarted while the rest of the batch was waiting.
func (c *cluster) allowers(e *entry) (all []*process) {
	if e.owner == "" {
		return []*process{e.origin}
	}
	for _, p := range c.processes {
		if p.id == e.owner && !p.started.After(e.answered) && (p.ended.IsZero() || !p.ended.Before(e.at)) {
			all = append(all, p)
		}
	}
	return all
}

// A forwardLog has the billed usage that a process has sent. Its routes do not show an owner that came and went during one check.
type forwardLog struct {
	mu  sync.Mutex
	all []forward
}

type forward struct {
	key string
	to  uint64
	at  time.Time
}

func (l *forwardLog) note(to uint64, takes []bucket.Take) {
	l.mu.Lock()
	defer l.mu.Unlock()
	for _, t := range takes {
		if t.Cost > 0 && t.Limit.Billing().Keep > 0 {
			l.all = append(l.all, forward{t.Key, to, time.Now()})
		}
	}
}

// has reports whether usage of an operation's key was sent to a process during its check.
func (l *forwardLog) has(e *entry, to uint64) bool {
	l.mu.Lock()
	defer l.mu.Unlock()
	return slices.ContainsFunc(l.all, func(f forward) bool {
		return f.key == e.key && f.to == to && !f.at.Before(e.at) && !f.at.After(e.answered)
	})
}

// custodians returns the processes that have had an operation, or were sent it for its partition.
func (c *cluster) custodians(e *entry) []*process {
	all := slices.Concat(c.allowers(e), e.lostWith)
	for _, p := range c.processes {
		wasSent := slices.Contains(e.sentTo, p.boot) || e.origin.forwards.has(e, p.boot)
		if e.known == owed && wasSent {
			all = append(all, p)
		}
	}
	return all
}

// nearCrash reports whether an operation lies within the last moments of a process that had it, and that has crashed.
func (c *cluster) nearCrash(e *entry) bool {
	return slices.ContainsFunc(c.custodians(e), func(p *process) bool {
		age := min(p.ended.Sub(e.answered), p.ended.Sub(p.resumes))
		inFlight := e.at.Sub(p.ended) <= ackTimeout // after a power loss, a connection takes checks until TCP gives up
		return !p.ended.IsZero() && !p.graceful && age <= unsavedFor && inFlight
	})
}

// covers reports whether a gap accounts for an operation. It must be of its time, and of a node that had it. A gap without a node is
// that of dropped debts, or repeats that of a node.
func (c *cluster) covers(g usage.Interval, e *entry) bool {
	from, to := g.From-int64(2*c.skew), g.To+int64(2*c.skew)
	if from > e.answered.UnixNano() || g.To != 0 && to < e.at.UnixNano() {
		return false
	}
	if g.Node == "" {
		return g.Reason != usage.Crash
	}
	return slices.ContainsFunc(c.custodians(e), func(p *process) bool { return p.id == g.Node })
}

// A summary is what the reports of both periods say of themselves.
type summary struct {
	complete bool
	gaps     []usage.Interval
	knows    map[*process]bool // by the node that has served them
}

// auditMissing checks an allowed operation that the reports lack. It must lie within a gap that they list (I14). If they are complete,
// that is the gap of a crash right after it, or one that an operator has accepted (I17).
func (c *cluster) auditMissing(e *entry, v summary) {
	if slices.ContainsFunc(c.allowers(e), func(p *process) bool { return !v.knows[p] }) {
		c.sum.traceless.Add(1)
		return
	}
	covering := slices.DeleteFunc(slices.Clone(v.gaps), func(g usage.Interval) bool { return !c.covers(g, e) })
	isAccepted := slices.ContainsFunc(covering, func(g usage.Interval) bool { return g.Accepted.At != 0 })
	switch {
	case len(covering) == 0:
		c.t.Errorf("%s is missing outside the gaps %q", c.describe(e), c.describeGaps(v.gaps))
	case v.complete && !isAccepted && !c.nearCrash(e):
		c.t.Errorf("%s is missing from a complete report at %v, far from a crash; the gaps are %q",
			c.describe(e), time.Since(c.begin), c.describeGaps(v.gaps))
	default:
		c.sum.listed.Add(1)
	}
}

// auditAlarms checks that the gaps of a healed cluster which make reports incomplete have a cause.
func (c *cluster) auditAlarms(gaps []usage.Interval) {
	for _, g := range gaps {
		isCause := func(p *process) bool {
			lostDisk := p.disk == nil || p.diskFailed.Load() || !p.wiped.Before(p.started)
			return (g.Node == "" || g.Node == p.id) && !p.ended.IsZero() && (lostDisk || p.indebted() || p.doubted || p.crashedWithLateUsage())
		}
		switch {
		case g.Reason == usage.Crash:
		case g.Reason == usage.Isolated && len(gaps) > 1: // it only accompanies the gaps of missing nodes
		case g.Node == "" && slices.ContainsFunc(c.ledger.accounts, (*account).hasDoubts):
		case g.Reason == usage.Lost && c.beganDamaged(g.Node):
		case !slices.ContainsFunc(c.processes, isCause):
			c.t.Errorf("no fault explains the gap %q", c.describeGaps([]usage.Interval{g}))
		}
	}
}

// beganDamaged reports whether a fault has hit the disk of a node before its first start.
func (c *cluster) beganDamaged(id string) bool {
	for _, p := range c.processes {
		if p.id == id {
			return !p.wiped.IsZero() && !p.wiped.After(p.started)
		}
	}
	return false
}

// hasDoubts reports whether a billed operation was answered without its owner.
func (a *account) hasDoubts() bool {
	return a.billed() && slices.ContainsFunc(a.entries, func(e *entry) bool { return e.response.Degraded })
}

// acceptGaps does what an operator does about losses that nothing can repair.
func (c *cluster) acceptGaps() { c.acceptGapsOn(pick(c.rand, c.running())) }

func (c *cluster) acceptGapsOn(p *process) {
	for _, g := range p.lister.OpenGaps(context.Background(), true) {
		c.logf("%s: accept %q", p.id, c.describeGaps([]usage.Interval{g.Interval}))
		_, err := p.lister.Accept(context.Background(), g.ID, "", "a fault")
		if !p.diskFailed.Load() {
			c.must(err)
		}
		c.sum.accepted.Add(1)
	}
}

func (c *cluster) describe(e *entry) string {
	return fmt.Sprintf("%s %v through %s from %v to %v, decided by %q,", e.known, e, e.origin.id, e.at.Sub(c.begin), e.answered.Sub(c.begin), e.owner)
}

func (c *cluster) describeGaps(gaps []usage.Interval) (list []string) {
	date := func(t int64) time.Duration { return max(time.Unix(0, t).Sub(c.begin), 0).Round(time.Millisecond) }
	for _, g := range gaps {
		list = append(list, fmt.Sprintf("%s %s %v to %v", g.Reason, cmp.Or(g.Node, "-"), date(g.From), date(g.To)))
	}
	return slices.Compact(slices.Sorted(slices.Values(list)))
}
