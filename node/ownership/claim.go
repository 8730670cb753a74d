package ownership

import (
	"slices"
	"time"
)

// A claim asks all other nodes whether this node may hold some partitions.
type claim struct {
	number  uint64
	parts   []int
	asked   map[uint64]time.Duration   // by boot, when
	answers map[uint64]map[int]Verdict // by boot and partition
	decided bool
	fetched time.Duration // when it was decided, and the replicas were asked for
}

// vacant reports whether this node should claim a partition. After a while it claims one even if the last
// known holder is there. That one may have handed over to a node that is out, and the answers will tell.
func (m *Machine) vacant(i int) bool {
	p := &m.parts[i]
	if p.role != None || !m.mayClaim(i) || m.now < p.after {
		return false
	}
	if m.isOut(p.last) && m.owner(i) == m.self.Boot {
		return p.wanted || m.now-p.since >= vacancy
	}
	return m.now-p.since >= doubt
}

// mayClaim reports whether this node may claim a partition: placement gives it to this node, or this node is
// the last known holder. It is that without holding anything if the handover to it was lost. The other nodes
// then believe that it holds the partition, and let no other node claim it.
func (m *Machine) mayClaim(i int) bool {
	return m.owner(i) == m.self.Boot || m.parts[i].last.Boot == m.self.Boot
}

// tendClaims claims partitions that have no holder, and goes on with earlier claims.
func (m *Machine) tendClaims() {
	hasPlacement := !m.moved && m.owners != nil
	mayDecide := !m.paused && !m.below && m.self.State == Active
	if !hasPlacement || !mayDecide || m.gathers() {
		return
	}
	var vacant []int
	for i := range m.parts {
		if m.vacant(i) {
			vacant = append(vacant, i)
		}
	}
	if len(vacant) > 0 {
		m.claimed++
		c := &claim{number: m.claimed, parts: vacant, asked: map[uint64]time.Duration{}, answers: map[uint64]map[int]Verdict{}}
		m.claims = append(m.claims, c)
		for _, i := range vacant {
			p := &m.parts[i]
			p.role = Claiming
			p.claim = c
			p.wanted = false
		}
	}
	for _, c := range m.claims {
		m.tend(c)
	}
	m.claims = slices.DeleteFunc(m.claims, func(c *claim) bool {
		return !slices.ContainsFunc(c.parts, func(i int) bool { return m.parts[i].claim == c })
	})
}

// tend asks the members that have not answered a claim, and decides it once all have.
func (m *Machine) tend(c *claim) {
	if c.decided {
		m.tendFetches(c)
		return
	}
	complete := true
	for _, boot := range m.order {
		x := m.members[boot]
		if x.hasNothing() || c.answers[boot] != nil {
			continue
		}
		complete = false
		at, sent := c.asked[boot]
		due := !sent || m.now-at >= again
		if x.up && due {
			c.asked[boot] = m.now
			m.send(boot, Ask{Claim: c.number, Members: m.list(), Parts: m.claimParts(c)})
		}
	}
	if complete {
		m.decide(c)
	}
}

// hasNothing reports whether a claim needs no answer from a member, since it holds nothing: it is out, or it
// says itself that it is still joining and this node cannot reach it. It does not become active before this
// node reaches it. If a wrong address or a firewall is in the way, that is never, so claims must not wait for
// it.
func (x *member) hasNothing() bool {
	unreachableJoiner := x.in && !x.up && x.State == Joining
	return x.out || unreachableJoiner
}

func (m *Machine) claimParts(c *claim) []Holding {
	var parts []Holding
	for _, i := range c.parts {
		if p := &m.parts[i]; p.claim == c {
			parts = append(parts, Holding{i, p.last})
		}
	}
	return parts
}

// askAgain repeats all questions to a boot, since its stream is new.
func (m *Machine) askAgain(boot uint64) {
	for _, c := range m.claims {
		delete(c.asked, boot)
	}
}

// decide ends a claim that all members have answered. For each partition, this node becomes the holder,
// fetches a better replica first, or gives up.
func (m *Machine) decide(c *claim) {
	c.decided, c.fetched = true, m.now
	fetches := map[uint64][]int{}
	for _, i := range c.parts {
		p := &m.parts[i]
		if p.claim != c {
			continue
		}
		last := p.last
		best := m.worth(p, m.copyOf(p), m.self.Boot)
		at := uint64(0)
		ok := m.mayClaim(i)
		for _, boot := range m.order {
			v, answered := c.answers[boot][i]
			if m.members[boot].hasNothing() {
				continue
			}
			ok = ok && answered && v.Yes
			if v.Last.After(last) {
				last, ok = v.Last, false
			}
			if worth := m.worth(p, v.Copy, boot); worth.Compare(best) > 0 {
				best, at = worth, boot
			}
		}
		m.adopt(i, last)
		p.partial = !best.Complete
		switch {
		case !ok || !m.isOut(p.last):
			m.giveUp(i)
		case at != 0:
			p.kept = p.hasReplica()
			m.retire(i)
			p.fetch = at
			fetches[at] = append(fetches[at], i)
		default:
			m.win(i)
		}
	}
	for _, boot := range sorted(fetches) {
		m.send(boot, Fetch{Claim: c.number, Parts: fetches[boot]})
	}
}

// tendFetches gives up partitions whose replica cannot arrive, or whose source has stopped exporting. A deadline for the
// whole fetch would start it again and again on a slow link.
func (m *Machine) tendFetches(c *claim) {
	for _, i := range c.parts {
		p := &m.parts[i]
		if p.claim != c {
			continue
		}
		x := m.members[p.fetch]
		connected := x != nil && x.in && x.up
		if !connected || m.now-max(c.fetched, x.exported) >= fetching {
			m.giveUp(i)
		}
	}
}

// abandonFetches gives up the partitions that wait for a boot, since the request or the replica may have been lost with
// a stream.
func (m *Machine) abandonFetches(boot uint64) {
	for i := range m.parts {
		if m.parts[i].fetch == boot {
			m.giveUp(i)
		}
	}
}

// Exporting says that a part of a fetched replica or of a stash has come from a boot. Both share one queue there, so any
// of them is progress for the claims that wait for it.
func (m *Machine) Exporting(now time.Duration, from uint64) {
	m.now = max(m.now, now)
	if x := m.members[from]; x != nil {
		x.heard, x.exported = m.now, m.now
	}
}

// win makes this node the holder of a partition that it has claimed. If the last holder may have gone on
// deciding, or a missing node may have kept a newer replica, this is where histories fork: see docs/internals/merging.md.
func (m *Machine) win(i int) {
	p := &m.parts[i]
	x := m.members[p.last.Boot]
	ownerMayBeRunning := x != nil && x.silent
	if ownerMayBeRunning {
		m.recalls[x.ID] = true
	}
	if ownerMayBeRunning || len(m.missing()) > 0 {
		m.emit(Snapshot{i, p.last})
	}
	if p.partial && p.last != (Epoch{}) {
		m.emit(Lose{p.last.Boot})
	}
	p.stashed = p.stashed || p.retained != 0
	logged := m.unfetchedLog(i)
	m.hold(i, p.last.claimed(m.self.Boot), Claimed)
	if logged != 0 {
		m.send(logged, Fetch{Claim: Recall, Parts: []int{i}})
		m.setRole(i, Frozen, p.epoch, Offered)
		p.deadline = m.now + merging
	}
	m.settle(i)
}

// giveUp ends the claim of a partition. It is tried again after a moment, which is random so that two nodes
// do not claim in step.
func (m *Machine) giveUp(i int) {
	p := &m.parts[i]
	p.role = None
	p.claim = nil
	p.fetch = 0
	if !m.isOut(p.last) {
		p.since = m.now
	}
	p.after = m.now + retry + time.Duration(m.config.Rand.Int64N(int64(retry)))
	m.routeTo(i)
}

// asked answers the claim of another node. Of two nodes that claim the same partition, the one with the
// smaller boot goes first.
func (m *Machine) asked(from *member, a Ask) {
	answer := Answer{Claim: a.Claim, Members: m.list()}
	for _, h := range a.Parts {
		p := &m.parts[h.Partition]
		upToDate := !p.last.After(h.Epoch)
		m.adopt(h.Partition, h.Epoch)
		vacant := !p.role.holds() && (p.last.Boot == from.Boot || m.isOut(p.last))
		hasPriority := p.role != Claiming || from.Boot < m.self.Boot
		yes := upToDate && vacant && hasPriority && !m.overlooksOwner(h.Partition, a)
		if yes && p.role == Claiming {
			m.giveUp(h.Partition)
		}
		if yes && p.hasStash() {
			m.shelter(h.Partition)
		}
		answer.Parts = append(answer.Parts, Verdict{Partition: h.Partition, Yes: yes, Last: p.last, Copy: m.copyOf(p)})
		m.noteClaim(h.Partition, from)
	}
	m.send(from.Boot, answer)
}

func (m *Machine) answered(from *member, a Answer) {
	if a.Claim == m.roll {
		m.answeredRoll(from, a)
		return
	}
	at := slices.IndexFunc(m.claims, func(c *claim) bool { return c.number == a.Claim && !c.decided })
	if at < 0 {
		return
	}
	verdicts := make(map[int]Verdict, len(a.Parts))
	for _, v := range a.Parts {
		verdicts[v.Partition] = v
	}
	m.claims[at].answers[from.Boot] = verdicts
	from.answered = m.now
	m.tendClaims()
}

// fetched sends the replicas that the claim of another node needs.
func (m *Machine) fetched(from *member, f Fetch) {
	if f.Claim == Recall {
		m.recalled(f.Parts)
		return
	}
	for _, i := range f.Parts {
		if p := &m.parts[i]; !p.role.holds() {
			m.emit(Export{To: from.Boot, Partition: i, Epoch: p.version.Epoch, Seq: m.copyOf(p).Seq, Number: f.Claim})
		}
	}
}

// TakesFetched reports whether a claim waits for a replica from a boot.
func (m *Machine) TakesFetched(from uint64, i int, claim uint64) bool {
	p := &m.parts[i]
	isCurrentClaim := p.role == Claiming && p.claim != nil && p.claim.number == claim
	return m.Hears(from) && isCurrentClaim && p.fetch == from
}

// Fetched says that all of a replica that a claim waits for has arrived.
func (m *Machine) Fetched(from uint64, i int, claim uint64) []Effect {
	if m.TakesFetched(from, i, claim) {
		m.win(i)
	}
	return m.finish()
}
