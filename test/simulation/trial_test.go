package simulation

import (
	"context"
	"slices"
	"time"

	"github.com/tokenring/tokenring/node"
)

// A trial calls all nodes while a fault lasts, and audits each response.
type trial struct {
	*cluster
	tally    *tally
	stocks   []*stock
	first    [partitions][]pair // before the fault: one each
	current  [partitions][]pair // at the last step
	began    time.Time          // when the fault struck
	slowLink []*process         // see linkToRelay
	changes  []change           // that are on their way to the replica, oldest first
	failures map[string]int     // by what went wrong
}

// A change has given a key a new verdict at its owner.
type change struct {
	*stock
	to        verdict
	at, until time.Time // when its call began, and from when the verdict holds
}

// runTrial exhausts and restores keys, waits for a second, and then audits a fault from its first moment.
func (c *cluster) runTrial(inject fault, sum *tally) {
	defer c.close()
	c.startReplicated()
	t := &trial{cluster: c, tally: sum, stocks: c.prepareStocks(), first: c.pairs(), failures: map[string]int{}}
	c.play(time.Second)
	t.callAll() // these are in flight when the fault strikes
	inject(c)
	t.began, t.slowLink = time.Now(), c.linkToRelay()
	lasts := 7 * time.Second
	if t.slowLink != nil {
		lasts = relayedAfter + 4*time.Second
	}
	for ; time.Since(t.began) < lasts; c.step() {
		t.callAll()
	}
	c.play(mostRounds * forwardTimeout)
	if len(t.failures) > 0 {
		c.failf("checks have failed the audit: %v", t.failures)
	}
}

// startReplicated starts a cluster with replicas and the limit for bulk checks. Disks would only cost time.
func (c *cluster) startReplicated() {
	c.replicas, c.maxKeys = 1, 0
	for _, m := range c.machines {
		m.disk = nil
	}
	c.heal()
	c.addBulkLimit()
}

// callAll starts the calls of one step at each node.
func (t *trial) callAll() {
	t.current = t.pairs()
	t.applyChanges()
	for _, p := range t.running() {
		if !p.serves() {
			continue
		}
		t.ask(p, t.anyStock(p, mustDeny))
		t.ask(p, t.anyStock(p, pick(t.rand, []verdict{mustDeny, mustAllow})))
		switch t.rand.IntN(10) {
		case 0, 1:
			t.askSeveral(p, mustDeny, mustAllow)
		case 2:
			t.askSeveral(p, mustAllow, mustDeny)
		case 3:
			t.askSeveral(p, mustAllow, mustAllow)
		case 4:
			t.checkThen(p, bulkChecks(true), func(r response) { t.auditDuration(new(question), r, forwardTimeout) })
		case 5:
			t.changeOne(p)
		}
	}
}

// mostAsks is how often one node may check a key with tokens. That fits into its share of the limit, and leaves tokens even
// if each check of six nodes counts twice.
const mostAsks = 4

// anyStock returns a key with this verdict for a check at a node, or nil. A node remembers its denials for a second, which
// hides a fault. So it prefers keys that the node has not seen for longer.
func (t *trial) anyStock(p *process, v verdict) (found *stock) {
	for range 20 {
		s := pick(t.rand, t.stocks)
		if s.verdict != v || v == mustAllow && s.asks[p] >= mostAsks {
			continue
		}
		found = s
		if !s.rememberedAt(p) || t.rand.IntN(4) == 0 {
			break
		}
	}
	return found
}

// rememberedAt reports whether a node may still know a denial of the key.
func (s *stock) rememberedAt(p *process) bool {
	return time.Since(s.askedAt[p]) < time.Second+mostRounds*forwardTimeout
}

// askSeveral starts a multi-limit check of keys with these verdicts.
func (t *trial) askSeveral(p *process, first, second verdict) {
	a, b := t.anyStock(p, first), t.anyStock(p, second)
	if a != b {
		t.ask(p, a, b)
	}
}

// ask starts a check that takes a token of each key. Some callers set a deadline, as Envoy does. Some add a
// colocated limit to their only key. That is one round trip too, so it is held to the rules for a single limit.
func (t *trial) ask(p *process, stocks ...*stock) {
	if slices.Contains(stocks, nil) {
		return
	}
	q := &question{deadline: t.rand.IntN(4) == 0}
	var checks []node.Check
	for i, s := range stocks {
		q.parts = append(q.parts, part{s, s.verdict, s.rememberedAt(p), t.current[s.partition]})
		checks = append(checks, s.check(1))
		checks[i].Joint = i < len(stocks)-1
		s.askedAt[p] = time.Now()
		s.asks[p]++
		if s.purpose == lastToken && s.verdict == mustAllow {
			s.verdict = unsure
		}
	}
	if s := stocks[0]; len(stocks) == 1 && t.timed.colocated.IntN(4) == 0 {
		checks = append([]node.Check{{Limit: s.limit.companion(), Key: s.key, Cost: 1, Joint: true}}, checks...)
	}
	call := func() []node.Answer {
		if !q.deadline {
			return p.check(checks...)
		}
		answers := make([]node.Answer, len(checks))
		p.node.CheckWithin(context.Background(), forwardTimeout, checks, answers)
		return answers
	}
	t.callThen(p, call, func(r response) { t.audit(q, r) })
}

// relayed reports whether a relay had to be in use at this time.
func (t *trial) relayed(at time.Time) bool {
	return t.slowLink != nil && at.Sub(t.began) >= relayedAfter
}

// changeOne exhausts or restores a key. Once the relay is due, the call goes to an end of the slow link, and must count.
func (t *trial) changeOne(p *process) {
	s := t.anyStock(p, toChange)
	keepsSome := t.slowLink != nil && !t.relayed(time.Now()) && t.rand.IntN(4) > 0
	if s == nil || keepsSome {
		return
	}
	if t.relayed(time.Now()) {
		p = pick(t.rand, t.slowLink)
	}
	next := change{stock: s, to: mustDeny}
	checks, holdsAfter := s.checks(s.limit.exhaust...), time.Second
	if s.purpose == restoredDuring {
		next.to = mustAllow
		checks, holdsAfter = s.checks(pick(t.rand, s.limit.restore)), forwardTimeout // longer than the lag on a timely link
	}
	s.verdict, s.askedAt[p] = unsure, time.Now()
	t.checkThen(p, checks, func(r response) {
		next.at, next.until = r.at, r.at.Add(r.took+holdsAfter)
		if !r.degraded() || t.relayed(r.at) {
			t.changes = append(t.changes, next)
		}
	})
}

// applyChanges gives keys their new verdict if the fault has let the change reach the replica. The others stay unsure.
func (t *trial) applyChanges() {
	var pending []change
	for _, ch := range t.changes {
		switch {
		case time.Now().Before(ch.until):
			pending = append(pending, ch)
		case t.relayed(ch.at) || t.replicates(ch.partition, ch.at):
			ch.verdict = ch.to
		}
	}
	t.changes = pending
}

// replicates reports whether a partition still has its first owner and replica, and no fault has come between them since then.
func (t *trial) replicates(partition int, since time.Time) bool {
	first := t.first[partition][0]
	return slices.Equal(t.current[partition], t.first[partition]) && t.responds(first.owner, first.replica, since, forwardTimeout/2)
}
