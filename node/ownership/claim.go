package ownership

import (
	"slices"
	"time"
)

// A claim asks all other nodes whether this node may hold some partitions.
type claim struct {
	number    uint64
	parts     []int
	sentAt    map[uint64]time.Duration   // by boot, when
	verdicts  map[uint64]map[int]Verdict // by boot and partition
	decided   bool
	decidedAt time.Duration // when it was decided, and the replicas were asked for
}

// vacant reports whether this node should claim a partition. After a while it claims one even if the last
// known holder is there. That one may have handed over to a node that is out, and the answers will tell.
func (m *Machine) shouldClaim(i int) bool {
	p := &m.parts[i]
	if p.role != None || !m.mayClaim(i) || m.now < p.retryAt {
		return false
	}
	if m.isOwnerOffline(p.latest) && m.intendedOwner(i) == m.self.Boot {
		return p.wanted || m.now-p.waitingSince >= claimDelay
	}
	return m.now-p.waitingSince >= liveOwnerClaimDelay
}

// mayClaim reports whether this node may claim a partition: placement gives it to this node, or this node is
// the last known holder. It is that without holding anything if the handover to it was lost. The other nodes
// then believe that it holds the partition, and let no other node claim it.
func (m *Machine) mayClaim(i int) bool {
	return m.intendedOwner(i) == m.self.Boot || m.parts[i].latest.Boot == m.self.Boot
}

// tendClaims claims partitions that have no holder, and goes on with earlier claims.
func (m *Machine) advanceClaims() {
	hasPlacement := !m.placementStale && m.intendedOwners != nil
	mayDecide := !m.stalled && !m.belowMin && m.self.State == Active
	if !hasPlacement || !mayDecide || m.awaitsNodes() {
		return
	}
	var vacant []int
	for i := range m.parts {
		if m.shouldClaim(i) {
			vacant = append(vacant, i)
		}
	}
	if len(vacant) > 0 {
		m.lastClaimNumber++
		c := &claim{number: m.lastClaimNumber, parts: vacant, sentAt: map[uint64]time.Duration{}, verdicts: map[uint64]map[int]Verdict{}}
		m.claims = append(m.claims, c)
		for _, i := range vacant {
			p := &m.parts[i]
			p.role = Claiming
			p.claim = c
			p.wanted = false
		}
	}
	for _, c := range m.claims {
		m.advanceClaim(c)
	}
	m.claims = slices.DeleteFunc(m.claims, func(c *claim) bool {
		return !slices.ContainsFunc(c.parts, func(i int) bool { return m.parts[i].claim == c })
	})
}

// tend asks the members that have not answered a claim, and decides it once all have.
func (m *Machine) advanceClaim(c *claim) {
	if c.decided {
		m.checkFetches(c)
		return
	}
	complete := true
	for _, boot := range m.sortedBoots {
		x := m.members[boot]
		if x.ownsNothing() || c.verdicts[boot] != nil {
			continue
		}
		complete = false
		at, sent := c.sentAt[boot]
		due := !sent || m.now-at >= resendInterval
		if x.outbound && due {
			c.sentAt[boot] = m.now
			m.send(boot, Ask{Claim: c.number, Members: m.memberList(), Parts: m.claimParts(c)})
		}
	}
	if complete {
		m.concludeClaim(c)
	}
}

// hasNothing reports whether a claim needs no answer from a member, since it holds nothing: it is out, or it
// says itself that it is still joining and this node cannot reach it. It does not become active before this
// node reaches it. If a wrong address or a firewall is in the way, that is never, so claims must not wait for
// it.
func (x *member) ownsNothing() bool {
	unreachableJoiner := x.inbound && !x.outbound && x.State == Joining
	return x.offline || unreachableJoiner
}

func (m *Machine) claimParts(c *claim) []Holding {
	var parts []Holding
	for _, i := range c.parts {
		if p := &m.parts[i]; p.claim == c {
			parts = append(parts, Holding{i, p.latest})
		}
	}
	return parts
}

// askAgain repeats all questions to a boot, since its stream is new.
func (m *Machine) resendClaims(boot uint64) {
	for _, c := range m.claims {
		delete(c.sentAt, boot)
	}
}

// decide ends a claim that all members have answered. For each partition, this node becomes the holder,
// fetches a better replica first, or gives up.
func (m *Machine) concludeClaim(c *claim) {
	c.decided, c.decidedAt = true, m.now
	fetches := map[uint64][]int{}
	for _, i := range c.parts {
		p := &m.parts[i]
		if p.claim != c {
			continue
		}
		latest := p.latest
		best := m.rankReplica(p, m.replicaVersion(p), m.self.Boot)
		bestNode := uint64(0)
		granted := m.mayClaim(i)
		for _, boot := range m.sortedBoots {
			v, responded := c.verdicts[boot][i]
			if m.members[boot].ownsNothing() {
				continue
			}
			granted = granted && responded && v.Yes
			if v.Last.After(latest) {
				latest, granted = v.Last, false
			}
			if rank := m.rankReplica(p, v.Copy, boot); rank.Compare(best) > 0 {
				best, bestNode = rank, boot
			}
		}
		m.observeEpoch(i, latest)
		p.noCompleteReplica = !best.Complete
		switch {
		case !granted || !m.isOwnerOffline(p.latest):
			m.abortClaim(i)
		case bestNode != 0:
			p.mayBeAhead = p.hasReplica()
			m.retireReplica(i)
			p.fetchFrom = bestNode
			fetches[bestNode] = append(fetches[bestNode], i)
		default:
			m.completeClaim(i)
		}
	}
	for _, boot := range sortedKeys(fetches) {
		m.send(boot, Fetch{Claim: c.number, Parts: fetches[boot]})
	}
}

// tendFetches gives up partitions whose replica cannot arrive, or whose source has stopped exporting. A deadline for the
// whole fetch would start it again and again on a slow link.
func (m *Machine) checkFetches(c *claim) {
	for _, i := range c.parts {
		p := &m.parts[i]
		if p.claim != c {
			continue
		}
		x := m.members[p.fetchFrom]
		connected := x != nil && x.inbound && x.outbound
		if !connected || m.now-max(c.decidedAt, x.lastExportAt) >= fetchTimeout {
			m.abortClaim(i)
		}
	}
}

// abandonFetches gives up the partitions that wait for a boot, since the request or the replica may have been lost with
// a stream.
func (m *Machine) abandonFetches(boot uint64) {
	for i := range m.parts {
		if m.parts[i].fetchFrom == boot {
			m.abortClaim(i)
		}
	}
}

// Exporting says that a part of a fetched replica or of a stash has come from a boot. Both share one queue there, so any
// of them is progress for the claims that wait for it.
func (m *Machine) Exporting(now time.Duration, from uint64) {
	m.now = max(m.now, now)
	if x := m.members[from]; x != nil {
		x.lastSeen, x.lastExportAt = m.now, m.now
	}
}

// win makes this node the holder of a partition that it has claimed. If the last holder may have gone on
// deciding, or a missing node may have kept a newer replica, this is where histories fork: see docs/internals/merging.md.
func (m *Machine) completeClaim(i int) {
	p := &m.parts[i]
	x := m.members[p.latest.Boot]
	ownerMayBeRunning := x != nil && x.timedOut
	if ownerMayBeRunning {
		m.recalls[x.ID] = true
	}
	if ownerMayBeRunning || len(m.missingNodes()) > 0 {
		m.emit(Snapshot{i, p.latest})
	}
	if p.noCompleteReplica && p.latest != (Epoch{}) {
		m.emit(Lose{p.latest.Boot})
	}
	p.stashPending = p.stashPending || p.stashExpiry != 0
	logNode := m.unfetchedLog(i)
	m.becomeOwner(i, p.latest.afterClaim(m.self.Boot), Claimed)
	if logNode != 0 {
		m.send(logNode, Fetch{Claim: Recall, Parts: []int{i}})
		m.setRole(i, Frozen, p.epoch, Offered)
		p.mergeDeadline = m.now + mergeTimeout
	}
	m.reconcile(i)
}

// giveUp ends the claim of a partition. It is tried again after a moment, which is random so that two nodes
// do not claim in step.
func (m *Machine) abortClaim(i int) {
	p := &m.parts[i]
	p.role = None
	p.claim = nil
	p.fetchFrom = 0
	if !m.isOwnerOffline(p.latest) {
		p.waitingSince = m.now
	}
	p.retryAt = m.now + claimBackoff + time.Duration(m.config.Rand.Int64N(int64(claimBackoff)))
	m.updateRoute(i)
}

// asked answers the claim of another node. Of two nodes that claim the same partition, the one with the
// smaller boot goes first.
func (m *Machine) handleClaim(from *member, a Ask) {
	response := Answer{Claim: a.Claim, Members: m.memberList()}
	for _, h := range a.Parts {
		p := &m.parts[h.Partition]
		upToDate := !p.latest.After(h.Epoch)
		m.observeEpoch(h.Partition, h.Epoch)
		vacant := !p.role.owns() && (p.latest.Boot == from.Boot || m.isOwnerOffline(p.latest))
		hasPriority := p.role != Claiming || from.Boot < m.self.Boot
		yes := upToDate && vacant && hasPriority && !m.overlooksOwner(h.Partition, a)
		if yes && p.role == Claiming {
			m.abortClaim(h.Partition)
		}
		if yes && p.hasStash() {
			m.mergeStashIntoReplica(h.Partition)
		}
		response.Parts = append(response.Parts, Verdict{Partition: h.Partition, Yes: yes, Last: p.latest, Copy: m.replicaVersion(p)})
		m.offerToClaimant(h.Partition, from)
	}
	m.send(from.Boot, response)
}

func (m *Machine) handleClaimResponse(from *member, a Answer) {
	if a.Claim == m.confirmRound {
		m.handleConfirmation(from, a)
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
	m.claims[at].verdicts[from.Boot] = verdicts
	from.lastVerdictAt = m.now
	m.advanceClaims()
}

// fetched sends the replicas that the claim of another node needs.
func (m *Machine) handleFetch(from *member, f Fetch) {
	if f.Claim == Recall {
		m.handleRecall(f.Parts)
		return
	}
	for _, i := range f.Parts {
		if p := &m.parts[i]; !p.role.owns() {
			m.emit(Export{To: from.Boot, Partition: i, Epoch: p.version.Epoch, Seq: m.replicaVersion(p).Seq, Number: f.Claim})
		}
	}
}

// TakesFetched reports whether a claim waits for a replica from a boot.
func (m *Machine) TakesFetched(from uint64, i int, claim uint64) bool {
	p := &m.parts[i]
	isCurrentClaim := p.role == Claiming && p.claim != nil && p.claim.number == claim
	return m.Hears(from) && isCurrentClaim && p.fetchFrom == from
}

// Fetched says that all of a replica that a claim waits for has arrived.
func (m *Machine) Fetched(from uint64, i int, claim uint64) []Effect {
	if m.TakesFetched(from, i, claim) {
		m.completeClaim(i)
	}
	return m.finish()
}
