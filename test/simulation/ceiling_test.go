package simulation

import (
	"sync/atomic"
	"testing"
	"time"

	"github.com/tokenring/tokenring/node"
	"github.com/tokenring/tokenring/test/support/long"
)

const (
	meteredSize = 100 // the capacity of each meteredLimit
	meteredCost = 10  // of a usual check
)

// A meteredLimit is one whose keys are audited against the ceiling.
type meteredLimit struct {
	name, fields string
	fill         time.Duration // in which it refills meteredSize
	isQuota      bool
}

var meteredLimits = []meteredLimit{
	{"metered-rate", "rate: 50/s, burst: 100", 2 * time.Second, false},
	{"metered-slow-rate", "rate: 40/m, burst: 100", 150 * time.Second, false},
	{"metered-window", "window: 100/5s", 5 * time.Second, false},
	{"metered-quota", "quota: 100/20s", 20 * time.Second, true},
	{"metered-long-quota", "quota: 100/720h", 720 * time.Hour, true},
}

// A habit is how a client uses its key.
type habit struct {
	name string
	run  func(*meteredClient)
}

var habits = []habit{
	{"flood", (*meteredClient).flood},
	{"bursts", (*meteredClient).spendInBursts},
	{"dry-runs", (*meteredClient).makeDryRuns},
	{"refunds", func(m *meteredClient) { m.settleEstimates(m.home, m.other) }},
	{"refunds-elsewhere", func(m *meteredClient) { m.settleEstimates(m.other, m.home) }},
}

// While owners are late, a node limits the floods that it has denied before, and denies no client that is within its limit.
func TestCeiling(t *testing.T) {
	long.Only(t)
	slowNode := func(c *cluster) {
		machines := c.ownersFirst()
		c.impair(delayOf(150), ways{in: true}.between(machines[0], machines[1:]...))
	}
	throttle := func(c *cluster) { // each stall outlasts the timeout
		runs := c.between(span{forwardTimeout / 5, forwardTimeout})
		c.setRhythm(c.ownersFirst()[0], throttled(runs, c.between(span{2 * forwardTimeout, 4 * forwardTimeout})))
	}
	for _, f := range []trialFault{{"pauses", (*cluster).pauseRepeatedly}, {"throttling", throttle}, {"slow node", slowNode}} {
		t.Run(f.name, func(t *testing.T) {
			eachSeed(t, 3, new(totals), func(c *cluster) { c.auditCeiling(f.inject) })
		})
	}
}

func (c *cluster) auditCeilingInPauses() { c.auditCeiling((*cluster).pauseRepeatedly) }

func (c *cluster) auditCeiling(inject fault) {
	defer c.close()
	for _, m := range c.machines {
		m.flags.minNodes = 0 // below the minimum, a node allows only its share
	}
	c.layout.minimum = false
	c.startReplicated()
	for _, l := range meteredLimits {
		c.addLimit(l.name, l.fields)
	}
	nodes, end := c.running(), time.Now().Add(45*time.Second)
	degraded := make([]atomic.Int64, len(habits))
	for i, h := range habits {
		for _, l := range meteredLimits {
			for _, key := range keyPerPartition(l.name, h.name+"-") {
				order := c.rand.Perm(len(nodes))
				m := &meteredClient{t: c.t, limit: l, key: key, home: nodes[order[0]], other: nodes[order[1]], end: end, degraded: &degraded[i]}
				c.background.Go(func() { h.run(m) })
			}
		}
	}
	c.play(2 * time.Second)
	inject(c)
	c.play(time.Until(end))
	c.heal()
	for i, h := range habits {
		if degraded[i].Load() == 0 {
			c.t.Errorf("no check of the habit %s was degraded, so the audit shows nothing", h.name)
		}
	}
}

// A meteredClient has a key of its own, and takes its tokens through one node. It runs in its own goroutine.
type meteredClient struct {
	t           *testing.T
	limit       meteredLimit
	key         string
	home, other *process
	end         time.Time
	degraded    *atomic.Int64
}

func (m *meteredClient) send(p *process, check node.Check) node.Answer {
	p.awaitResume()
	check.Limit, check.Key = m.limit.name, m.key
	a := p.check(check)[0]
	m.degraded.Add(count(a.Degraded && check.Cost+check.DryCost > 0))
	return a
}

// pause waits, and reports whether the client goes on.
func (m *meteredClient) pause(d time.Duration) bool {
	time.Sleep(min(d, time.Until(m.end)))
	return time.Now().Before(m.end) && !m.t.Failed()
}

// getDenied makes the home node watch the key, without using a token.
func (m *meteredClient) getDenied() { m.send(m.home, node.Check{Cost: meteredSize + 1}) }

func (m *meteredClient) wantAllowed(check node.Check) {
	if a := m.send(m.home, check); !a.Allowed {
		m.t.Errorf("%s has denied %s/%s within its limit, %v before the end: %+v", m.home.id, m.limit.name, m.key, time.Until(m.end), a)
	}
}

// flood expects the failure policy to allow no more than a full bucket would have, with one second of margin.
func (m *meteredClient) flood() {
	begin, failedOpen := time.Now(), int64(0)
	m.send(m.home, node.Check{Cost: meteredSize})
	for m.pause(50 * time.Millisecond) {
		a := m.send(m.home, node.Check{Cost: meteredCost})
		failedOpen += meteredCost * count(a.Allowed && a.Degraded)
	}
	refill := int64(meteredSize * (time.Since(begin) + time.Second) / m.limit.fill)
	if most := meteredSize*(1+count(m.limit.isQuota)) + refill; failedOpen > most {
		m.t.Errorf("%s has let %d tokens of %s/%s fail open, want at most %d", m.home.id, failedOpen, m.limit.name, m.key, most)
	}
}

// spendInBursts takes most of the limit at once, and again when that has refilled. For a quota, the first two bursts lie
// on both sides of a period's end.
func (m *meteredClient) spendInBursts() {
	next := 3 * time.Second
	if m.limit.isQuota {
		next = m.untilPeriodEnds() - time.Second
	}
	m.getDenied()
	for m.trickle(next) {
		m.getDenied()
		m.wantAllowed(node.Check{Cost: 4 * meteredCost})
		m.wantAllowed(node.Check{Cost: 3 * meteredCost})
		next = m.limit.fill + 3*time.Second // a stalled owner counts a take that much later
		if m.limit.isQuota {
			next = m.untilPeriodEnds()
		}
	}
}

// trickle is a pause with a small take now and then, so that the home node keeps watching the key.
func (m *meteredClient) trickle(d time.Duration) bool {
	const every = 5 * time.Second
	end := time.Now().Add(d)
	for time.Until(end) > every && m.pause(every) {
		m.wantAllowed(node.Check{Cost: 1})
	}
	return m.pause(time.Until(end))
}

func (m *meteredClient) untilPeriodEnds() time.Duration {
	return m.limit.fill - time.Duration(time.Now().UnixNano())%m.limit.fill
}

func (m *meteredClient) makeDryRuns() {
	for m.pause(3 * time.Second) {
		m.getDenied()
		for range 4 {
			m.wantAllowed(node.Check{DryCost: meteredSize})
		}
	}
}

// settleEstimates takes tokens, and refunds them through a node once their owner responds. It goes on when it has seen them
// return through another node.
func (m *meteredClient) settleEstimates(refundAt, peekAt *process) {
	const estimate = 3 * meteredCost
	m.getDenied()
	for pause := 100 * time.Millisecond; m.pause(pause); pause += 10 * time.Millisecond { // to meet each phase of a fault
		m.wantAllowed(node.Check{Cost: estimate})
		if !m.awaitTokens(m.other, 0) {
			return
		}
		m.send(refundAt, node.Check{Cost: -estimate})
		m.awaitTokens(peekAt, meteredSize)
	}
}

// awaitTokens peeks until the owner reports so many tokens, and reports whether it did.
func (m *meteredClient) awaitTokens(p *process, tokens int64) bool {
	for {
		if a := m.send(p, node.Check{}); !a.Degraded && a.Remaining >= tokens {
			return true
		}
		if !m.pause(200 * time.Millisecond) {
			return false
		}
	}
}
