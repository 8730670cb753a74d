package simulation

import (
	"slices"
	"testing"
	"time"

	"github.com/tokenring/tokenring/bucket"
	"github.com/tokenring/tokenring/node/usage"
	"github.com/tokenring/tokenring/test/support/long"
)

// oldDebt is the age from which a delivery is recorded, less the longest step between two calls of noteOldDebt.
const oldDebt = 750*time.Millisecond - 2*stepEvery

// noteOldDebt marks the processes that may apply or stash a debt, if it is old.
func (c *cluster) noteOldDebt(debtor *process, o bucket.Omission) {
	since := time.Unix(0, o.From)
	if time.Since(since) < oldDebt {
		return
	}
	for _, p := range c.processes {
		mayReceive := p == debtor || p.boot == o.Receiver || !o.InDoubt
		hasRunSince := p.ended.IsZero() || p.ended.After(since)
		if mayReceive && hasRunSince {
			p.awaited = time.Now()
		}
	}
}

// crashedWithLateUsage reports whether the last write of a process that has crashed may have come before an old debt arrived.
func (p *process) crashedWithLateUsage() bool {
	return !p.graceful && !p.awaited.IsZero() && p.log.began.Sub(p.awaited) <= 2*stepEvery
}

// A lateCharge is one token that a node owes for much longer than a crash may lose (I17). There is no other traffic.
type lateCharge struct {
	*cluster
	charge entry
	pair   // of its partition, while all nodes run
	sender *process
}

func (c *cluster) newLateCharge(replicas int) *lateCharge {
	c.reshape(4, replicas)
	for _, m := range c.machines {
		m.flags.minNodes = 2 // so the sender takes no partition over while it is cut off
	}
	c.heal()
	c.play(time.Until(periodEnd) + 2*c.skew)
	return &lateCharge{cluster: c, charge: entry{account: c.ledger.of("metered")[0]}, pair: c.pairs()[0][0]}
}

// owe cuts off a node that does not have the partition, and sends it the charge after a delay. Without a delay, the node still
// forwards the charge, which is then in doubt.
func (l *lateCharge) owe(delay time.Duration) {
	now := l.pairs()[0][0]
	l.sender = slices.DeleteFunc(l.running(), func(p *process) bool { return p == now.owner || p == now.replica })[0]
	l.net.change(func() { l.net.sides[l.sender.addr()] = 1 })
	l.watch.lost = time.Now()
	l.play(delay)
	check := l.charge.check(1)
	check.Charge = true
	l.during(func() { l.sender.check(check) })
	l.play(2 * ackTimeout) // TCP must not deliver it in the end
	if inDoubt := len(l.sender.node.Unbilled()) > 0; inDoubt != (delay == 0) {
		l.failf("after a delay of %v, the charge is in doubt: %t", delay, inDoubt)
	}
}

func (l *lateCharge) isAt(p *process) bool {
	return slices.ContainsFunc(l.copiesAt(p.machine)[l.charge.key], l.charge.in)
}

// deliver heals the network, until the owner has the charge and the sender's status no longer does. The last write of some nodes
// comes just before the charge reaches them.
func (l *lateCharge) deliver(unsaved ...*process) {
	step := func() {
		for _, p := range unsaved {
			p.log.began, p.snapshot.began = time.Now(), time.Now()
			if !l.isAt(p) {
				_, err := p.keeper.SaveChanges()
				l.must(err)
			}
		}
		l.step()
	}
	l.reconnect()
	for began := time.Now(); !l.isAt(l.owner) || len(l.sender.node.Unbilled()) > 0; step() {
		if time.Since(began) > time.Minute {
			l.failf("the charge does not reach its owner")
		}
	}
	for began := time.Now(); time.Since(began) < 600*time.Millisecond; {
		step()
	}
}

func (l *lateCharge) kill(victims ...*process) {
	for _, p := range victims {
		l.end(p, false)
	}
}

// expect restarts the nodes, and checks the reported usage and the reasons of the open gaps.
func (l *lateCharge) expect(used int64, reasons ...usage.Reason) {
	l.heal()
	var in invoice
	l.during(func() { in = l.invoice(l.running(), l.charge.limit) })
	if got := in.statement(l.charge.key).used(); got != used {
		l.failf("the report has %d tokens, expected %d", got, used)
	}
	l.expectVerdict(l.last(), reasons...)
	l.expectAcceptanceToLast()
}

func TestUsageThatArrivesLate(t *testing.T) {
	for name, test := range map[string]struct {
		replicas int
		scenario func(*lateCharge)
	}{
		"the owner crashes before it saves": {0, func(l *lateCharge) {
			l.owe(0)
			l.deliver(l.owner)
			l.kill(l.owner)
			l.expect(0, usage.Lost)
		}},
		"the owner crashes after it saves": {0, func(l *lateCharge) {
			l.owe(0)
			l.deliver()
			l.play(time.Second)
			l.kill(l.owner)
			l.expect(1)
		}},
		"the owner stops gracefully": {1, func(l *lateCharge) {
			l.owe(0)
			l.deliver(l.owner)
			l.stopAll(l.owner)
			l.heal()
			l.expectNoGap()
		}},
		"a stash is sent again after the owner's crash": {0, func(l *lateCharge) {
			l.owe(2 * ackTimeout)
			l.deliver(l.owner)
			l.kill(l.owner)
			l.expect(1)
		}},
		"an operation in doubt is stashed before a crash": {0, func(l *lateCharge) {
			l.leave(l.owner)
			l.play(5 * time.Second)
			l.owe(0)
			l.start(l.owner.machine) // it takes the partition back, so the receiver declines the charge
			l.owner = l.owner.machine.process
			l.play(10 * time.Second)
			l.deliver(l.sender, l.owner)
			l.kill(l.sender, l.owner)
			l.expect(0, usage.Lost)
		}},
	} {
		t.Run(name, func(t *testing.T) {
			eachSeed(t, long.Form[uint64](1, 2), new(totals), func(c *cluster) {
				defer c.close()
				test.scenario(c.newLateCharge(test.replicas))
			})
		})
	}
}
