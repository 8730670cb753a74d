package ownership

import (
	"slices"
	"time"
)

// A claim is how this node takes over partitions that have no running owner: it asks all other members to vote.
type claim struct {
	number    uint64
	parts     []int
	sentAt    map[uint64]time.Duration   // when the request was last sent, by boot ID
	verdicts  map[uint64]map[int]Verdict // the votes received, by boot ID and partition
	decided   bool
	decidedAt time.Duration // when all votes were in, and fetching newer replicas from other nodes began
}

// shouldClaim reports whether this node should now ask the other members to let it take over a partition. After
// liveOwnerClaimDelay it does so even if the last known owner is running: that owner may have handed the partition over
// to a node that has since failed, which the responses will reveal.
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

// mayClaim reports whether this node is entitled to take over a partition: it is the intended owner, or the last known
// owner. It can be the last known owner without owning the partition if a handover to it was lost. The other nodes then
// believe that it is the owner, and vote against a takeover by anyone else.
func (m *Machine) mayClaim(i int) bool {
	return m.intendedOwner(i) == m.self.Boot || m.parts[i].latest.Boot == m.self.Boot
}

// advanceClaims starts a [claim], a vote on taking over the partitions that need an owner, and advances those in
// progress.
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

// advanceClaim sends this node's request to take over partitions to the members that have not voted on it, and
// evaluates the votes once all are in.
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

// ownsNothing reports whether a member cannot own a partition, so that taking one over needs no vote from it. That is
// true if it has failed or left, or if it reports that it is still joining and this node has no stream to it. A joining
// member cannot become active before this node reaches it. With a wrong address or a firewall that never happens, so
// votes must not wait for it.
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

// resendClaims schedules all open requests to take over partitions to be sent to a member again, because it has
// reconnected.
func (m *Machine) resendClaims(boot uint64) {
	for _, c := range m.claims {
		delete(c.sentAt, boot)
	}
}

// concludeClaim evaluates a request to take over partitions once all members have voted on it. For each partition, this
// node becomes the owner, first fetches a better replica from another node, or gives up for now.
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

// checkFetches aborts the takeover of partitions whose replica will not arrive: the node sending it is disconnected, or has sent
// nothing for fetchTimeout. The timeout applies to each chunk, since a deadline for the whole transfer could never be met on a slow
// link.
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

// abandonFetches aborts the takeover of partitions that wait for a replica from a member whose stream has ended. The
// request or the replica may have been lost with that stream.
func (m *Machine) abandonFetches(boot uint64) {
	for i := range m.parts {
		if m.parts[i].fetchFrom == boot {
			m.abortClaim(i)
		}
	}
}

// Exporting records that a chunk of buckets has arrived from a member: of a replica that this node has requested, or of
// usage to merge. The member sends both through one queue, so either restarts the timeout of takeovers that wait for
// its replicas.
func (m *Machine) Exporting(now time.Duration, from uint64) {
	m.now = max(m.now, now)
	if x := m.members[from]; x != nil {
		x.lastSeen, x.lastExportAt = m.now, m.now
	}
}

// completeClaim makes this node the owner of a partition after all members have agreed. The partition's buckets may
// diverge from another node's here: if the last owner may still be deciding checks, or if a node that has yet to
// restart may have a newer replica on disk. Their usage is merged later: see docs/internals/merging.md.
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

// abortClaim ends this node's attempt to take over a partition. It is retried after a short random delay, so that two
// nodes do not keep colliding.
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

// handleClaim votes on another node's request to take over partitions. If this node wants the same partition, the node
// with the smaller boot ID has priority.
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

// handleFetch sends the replicas that another node has requested because it takes over their partitions.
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

// TakesFetched reports whether the takeover attempt with the number claim is waiting for the replica of partition i
// from a member.
func (m *Machine) TakesFetched(from uint64, i int, claim uint64) bool {
	p := &m.parts[i]
	isCurrentClaim := p.role == Claiming && p.claim != nil && p.claim.number == claim
	return m.Hears(from) && isCurrentClaim && p.fetchFrom == from
}

// Fetched records that a replica that this node needed to take over a partition has arrived in full. This node then
// owns the partition.
func (m *Machine) Fetched(from uint64, i int, claim uint64) []Effect {
	if m.TakesFetched(from, i, claim) {
		m.completeClaim(i)
	}
	return m.finish()
}
