package simulation

import (
	"slices"
	"time"
)

// With every skewedEvery-th seed, each node has its own clock. Those seeds call only billed quotas, since the other audits compare
// times to the millisecond.
const (
	skewedEvery = 7
	maxSkew     = 4 * time.Second // so that any two clocks agree
)

// wrongClocks are far off. No two machines have the same at once, since most machines would then be right by definition.
var wrongClocks = []time.Duration{
	time.Minute, 2 * time.Hour, 20 * time.Hour, 72 * time.Hour, 400 * 24 * time.Hour, 5 * 365 * 24 * time.Hour,
	-time.Minute, -2 * time.Hour, -72 * time.Hour, -400 * 24 * time.Hour,
}

var clockFaults = []fault{(*cluster).jumpClock, (*cluster).jumpClock, (*cluster).rightClock, (*cluster).restartWithWrongClock}

// skewClocks gives each machine an offset within the tolerance.
func (c *cluster) skewClocks() {
	c.skew = maxSkew
	for _, m := range c.machines {
		m.skew = c.anySkew()
	}
	for _, a := range c.ledger.accounts {
		a.joint = false // the end of the period would come between a take and its refund at other moments than the ledger knows
	}
}

func (c *cluster) anySkew() time.Duration { return c.upTo(2*maxSkew) - maxSkew }

func (p *process) wall() time.Time { return time.Now().Add(p.skew + time.Duration(p.wrong.Load())) }

func (c *cluster) anyWrongClock() time.Duration {
	return pick(c.rand, slices.DeleteFunc(slices.Clone(wrongClocks), func(d time.Duration) bool {
		return slices.ContainsFunc(c.running(), func(p *process) bool { return p.wrong.Load() == int64(d) })
	}))
}

// jumpClock sets the clock of a running node wrong. One that has never been in a cluster has nothing to compare it with.
func (c *cluster) jumpClock() {
	if p := pick(c.rand, c.machines).process; p != nil && p.hasCompared {
		d := c.anyWrongClock()
		c.logf("%s: the clock jumps by %v", p.id, d)
		p.wrong.Store(int64(d))
	}
}

func (c *cluster) rightClock() {
	if p := pick(c.rand, c.machines).process; p != nil && p.wrong.Swap(0) != 0 {
		c.logf("%s: the clock is right", p.id)
	}
}

// restartWithWrongClock lets a node of a settled cluster come back with a wrong clock, and join.
func (c *cluster) restartWithWrongClock() {
	if !c.settled() || !c.net.whole() || slices.ContainsFunc(c.running(), func(p *process) bool { return !p.hasCompared }) {
		return
	}
	p, d := pick(c.rand, c.running()), c.anyWrongClock()
	c.logf("%s: kill, and a start with a clock that is off by %v", p.id, d)
	c.crash([]*process{p}, false)
	c.startWithClock(p.machine, d)
	c.serve(unsavedFor)
}
