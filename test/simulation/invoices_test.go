package simulation

import (
	"context"
	"fmt"
	"slices"
	"testing"
	"time"

	"github.com/tokenring/tokenring/node/usage"
	"github.com/tokenring/tokenring/test/support/long"
)

// The seeds of TestUsageCountsOnce rarely have a fault by itself. These tests have one, and know the verdict that it must get.

// reshape gives a cluster that has not started so many machines with disks and without flags.
func (c *cluster) reshape(machines, replicas int) {
	c.layout, c.maxKeys, c.replicas, c.machines = layout{}, 0, replicas, nil
	c.skewClocks()
	for range machines {
		c.addMachine()
	}
}

func (c *cluster) addMachine() {
	m := &machine{id: fmt.Sprint("m", len(c.processes), "-", len(c.machines)), skew: c.anySkew()}
	c.mount(m, nil)
	c.machines = append(c.machines, m)
}

// expectVerdict audits the exports through a node, and checks the reasons of its open gaps. The reports are complete without any.
func (c *cluster) expectVerdict(through *process, reasons ...usage.Reason) {
	c.t.Helper()
	var open []usage.OpenGap
	c.during(func() { open = through.lister.OpenGaps(context.Background(), true) })
	var got []usage.Reason
	for _, g := range open {
		got = append(got, g.Reason)
	}
	if slices.Sort(got); !slices.Equal(slices.Compact(got), reasons) {
		c.failf("%s has the open gaps %v, expected %v", through.id, got, reasons)
	}
	for _, limit := range billed {
		var in invoice
		began := time.Now()
		c.during(func() { in = c.invoice([]*process{through}, limit) })
		if in.complete != (len(reasons) == 0) {
			c.failf("the export of %s through %s says %v and %v, with the open gaps %v", limit, through.id, in.previous.gaps, in.current.gaps, got)
		}
		in.knows = map[*process]bool{}
		for _, p := range c.processes {
			in.knows[p] = true
		}
		for _, a := range c.ledger.of(limit) {
			c.auditDuringFaults(a, &in, began)
		}
	}
}

// during lets the cluster run while f does.
func (c *cluster) during(f func()) {
	done := make(chan struct{})
	go func() {
		defer close(done)
		f()
	}()
	for {
		select {
		case <-done:
			return
		default:
			c.step()
		}
	}
}

// cutOff isolates the first machine.
func (c *cluster) cutOff(rejects bool) {
	c.logf("%s is cut off, rejecting %t", c.machines[0].id, rejects)
	c.cut(rejects, func() { c.net.sides[c.machines[0].addr()] = 1 })
}

func (c *cluster) first() *process { return c.machines[0].process }
func (c *cluster) last() *process  { return c.machines[len(c.machines)-1].process }

func (c *cluster) stopAll(processes ...*process) {
	for _, p := range processes {
		c.leave(p)
	}
	c.serveUntil(time.Minute, func() bool { return !slices.ContainsFunc(c.running(), (*process).leaving) })
}

func (c *cluster) emptyDisk(m *machine) { c.changeDisk(m, func(image) image { return nil }) }

func (c *cluster) setDisks(full, hung bool) {
	for _, p := range c.running() {
		p.diskFailed.Store(true)
		p.disk.set(full, hung)
	}
	c.diskFaults = true
}

func TestVerdicts(t *testing.T) {
	const outage = 5 * time.Second
	cutOffAndGone := func(rejects bool) func(*cluster) {
		return func(c *cluster) {
			c.cutOff(rejects)
			c.serve(outage)
			c.expectVerdict(c.last(), usage.Silent)
			c.emptyDisk(c.machines[0])
			c.heal()
			c.expectVerdict(c.last(), usage.Lost)
		}
	}
	for name, scenario := range map[string]func(*cluster){
		"a witnessed crash": func(c *cluster) {
			c.crash([]*process{c.first()}, false)
			c.serve(outage)
			c.expectVerdict(c.last())
		},
		"a crash after a stall": func(c *cluster) {
			c.first().stall(time.Hour)
			c.serve(1200 * time.Millisecond)
			c.crash([]*process{c.first()}, false)
			c.serve(outage)
			c.expectVerdict(c.last())
		},
		"a stall behind a firewall that rejects": func(c *cluster) {
			c.first().stall(2 * time.Second)
			c.serve(1200 * time.Millisecond)
			c.cutOff(true)
			c.serve(outage)
			c.expectVerdict(c.last(), usage.Silent)
		},
		"a power loss until the disk returns": func(c *cluster) {
			c.crash([]*process{c.first()}, true)
			c.serve(outage)
			c.expectVerdict(c.last(), usage.Silent)
			c.heal()
			c.expectVerdict(c.last())
		},
		"a network partition until it heals": func(c *cluster) {
			c.cutOff(false)
			c.serve(outage)
			c.play(time.Minute) // for which other operations in doubt are repeated
			c.expectVerdict(c.last(), usage.Silent)
			c.heal()
			c.expectNoGap()
		},
		"an acceptance on the node that is cut off": func(c *cluster) {
			c.cutOff(false)
			c.serve(outage + 2*c.skew)
			c.expectVerdict(c.first(), usage.Lost)
			c.during(func() { c.acceptGapsOn(c.first()) })
			c.play(outage)
			c.heal()
			c.expectVerdict(c.first())
			c.expectVerdict(c.last())
		},
		"a lone survivor": func(c *cluster) {
			c.crash(c.running()[1:], true)
			c.serve(outage + 2*c.skew)
			survivor := c.running()[0]
			c.expectVerdict(survivor, usage.Lost)
			c.during(c.acceptGaps)
			c.play(outage)
			c.expectVerdict(survivor)
		},
		"a node that is cut off and loses its disk": cutOffAndGone(false),
		"the same behind a firewall that rejects":   cutOffAndGone(true),
		"a crash of all nodes": func(c *cluster) {
			c.crash(c.running(), true)
			c.heal()
			c.expectVerdict(c.last())
		},
		"a crash of a node that owes usage": func(c *cluster) {
			c.crash(c.running(), false)
			for _, m := range c.machines {
				m.flags.minNodes = 2
			}
			c.start(c.machines[0])
			c.serve(2*snapshotEvery - 300*time.Millisecond) // so that only the log has most of it
			c.crash(c.running(), false)
			c.heal()
			c.expectVerdict(c.last())
		},
		"a crash after the disks had been full": func(c *cluster) {
			c.setDisks(true, false)
			c.serve(1500 * time.Millisecond)
			c.setDisks(false, false)
			for _, p := range c.running() {
				p.snapshot.began = time.Now() // so that only the log can catch up
			}
			c.play(snapshotEvery - time.Second)
			c.crash(c.running(), false)
			c.heal()
			c.expectVerdict(c.last())
		},
		"a crash while the disks hang": func(c *cluster) {
			c.setDisks(false, true)
			c.serve(outage)
			c.crash(c.running(), false)
			c.heal()
			c.expectVerdict(c.last(), usage.Lost)
		},
		"restored backups": func(c *cluster) {
			for _, m := range c.machines {
				m.backup = c.image(m.disk, false)
			}
			c.serve(outage)
			c.crash(c.running(), false)
			for _, m := range c.machines {
				c.restore(m)
			}
			c.heal()
			c.expectVerdict(c.last(), usage.Lost)
			c.stopAll(c.running()...)
			c.heal()
			c.expectVerdict(c.last(), usage.Lost)
		},
		"a restored backup in a running cluster": func(c *cluster) {
			m := c.machines[0]
			m.backup = c.image(m.disk, false)
			c.serve(outage)
			c.restore(m)
			c.heal()
			c.expectVerdict(c.last())
		},
		"an emptied disk after a full stop": func(c *cluster) {
			c.play(time.Second)
			c.stopAll(c.running()...)
			c.emptyDisk(c.machines[0])
			c.heal()
			c.expectVerdict(c.last())
		},
		"two emptied disks after a full stop": func(c *cluster) {
			c.stopAll(c.running()...)
			c.emptyDisk(c.machines[0])
			c.emptyDisk(c.machines[1])
			c.heal()
			c.expectVerdict(c.last(), usage.Lost)
		},
	} {
		t.Run(name, func(t *testing.T) {
			eachSeed(t, long.Form[uint64](1, 2), new(totals), func(c *cluster) {
				defer c.close()
				c.reshape(3, 1)
				c.heal()
				c.play(time.Until(periodEnd) + 2*c.skew)
				c.serve(3 * time.Second)
				scenario(c)
				c.expectAcceptanceToLast()
			})
		})
	}
}

// expectAcceptanceToLast accepts all gaps, and crashes all nodes right away.
func (c *cluster) expectAcceptanceToLast() {
	c.heal()
	if len(c.last().lister.OpenGaps(context.Background(), false)) == 0 {
		return
	}
	c.during(c.acceptGaps)
	c.crash(c.running(), true)
	c.heal()
	c.expectVerdict(c.first())
}

// expectNoGap checks that the reports have every allowed check, and list nothing.
func (c *cluster) expectNoGap() {
	c.t.Helper()
	c.expectVerdict(c.last())
	for _, limit := range billed {
		if gaps := c.invoice(c.running(), limit).gaps; len(gaps) > 0 {
			c.failf("the export of %s has the gaps %q", limit, c.describeGaps(gaps))
		}
	}
}

// Nodes restart, join and leave for good, one or several at a time, under traffic.
func TestGracefulOperationsLeaveNoGap(t *testing.T) {
	eachSeed(t, long.Form[uint64](3, 20), new(totals), func(c *cluster) {
		defer c.close()
		c.reshape(2+c.rand.IntN(4), c.replicas)
		c.heal()
		for range 4 {
			c.serve(c.upTo(2 * time.Second))
			c.operateGracefully()
			c.heal()
		}
		c.play(time.Until(periodEnd) + 2*c.skew)
		c.expectNoGap()
	})
}

func (c *cluster) operateGracefully() {
	all := c.running()
	c.rand.Shuffle(len(all), func(i, j int) { all[i], all[j] = all[j], all[i] })
	leaving, forGood := all[:1+c.rand.IntN(len(all))], c.rand.IntN(3) > 0
	if forGood && len(all)-len(leaving) < 2 {
		c.addMachine()
		c.addMachine()
		c.heal()
	}
	for _, p := range leaving {
		c.logf("%s: SIGTERM, for good %t", p.id, forGood)
		c.leave(p)
		c.serve(pick(c.rand, []time.Duration{0, 0, 50 * time.Millisecond, time.Second}))
	}
	c.stopAll()
	if forGood {
		c.machines = slices.DeleteFunc(c.machines, func(m *machine) bool { return m.process == nil })
	}
}
