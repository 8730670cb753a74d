package members

import (
	"context"
	"fmt"
	"slices"
	"strings"
	"time"
)

// A Verdict is the result of probing a member's peer port.
type Verdict uint8

// The results of probing a member's peer port.
const (
	Unknown  Verdict = iota // nothing responds, but connections are not refused either
	Alive                   // the expected incarnation responds
	Gone                    // the port refuses connections, or another incarnation responds there
	Stranger                // the node fails authentication: its certificate is not valid for this cluster
)

// A Prober finds out which node responds on a member's peer port. If the member has stopped and another node has taken
// over its address, Probe returns that node.
type Prober interface {
	Probe(context.Context, Member) (Resident, Verdict)
}

const (
	// authRetryInterval is the delay before a member that failed authentication is probed again. Its certificate may
	// have been replaced by then.
	authRetryInterval = 5 * time.Second
	// joinerProbeTimeout is how long a joining node waits for another joining node to respond to probes.
	joinerProbeTimeout = time.Second
	// unreachableAfter is how long a member that gossip lists may fail probes before it is reported as unreachable. The
	// member may just have stopped, and gossip needs up to three seconds to notice that.
	unreachableAfter = 4 * time.Second
)

// A probeStatus says whether a member's peer port has responded to a probe.
type probeStatus uint8

const (
	unverified probeStatus = iota
	probing                // a probe is under way
	verified
)

// A probeState holds what probes have shown about a member: whether it can authenticate, and whether it responds at the
// address that it advertises.
type probeState struct {
	status        probeStatus
	everResponded bool // the member has responded to at least one probe
	authFailed    bool // the member failed authentication in the last probe
	firstProbe    time.Time
	lastProbe     time.Time
	verdict       Verdict
	resident      Resident // the node that responded at the member's address, which may be a different one
	// revived is set if gossip had declared the member dead and its process seemed to have exited, but it then
	// reappeared in gossip. It is evidently running although its peer port refuses connections, so markGone ignores it.
	revived bool
}

// probedLongerThan reports whether probing of the member began more than d ago.
func (p probeState) probedLongerThan(d time.Duration) bool {
	return !p.firstProbe.IsZero() && time.Since(p.firstProbe) > d
}

// probeUnverified starts background probes of the members whose peer port has not responded yet. If members must
// authenticate (Config.Proven), this node does not become active before they respond: the View leaves them out until
// then, so the node would consider itself the only member.
func (m *Members) probeUnverified(ctx context.Context) {
	for _, other := range m.table.startDueProbes() {
		m.workers.Go(func() {
			r, verdict := m.config.Prober.Probe(ctx, other)
			newAuthFailure := m.table.recordProbe(other.Boot, r, verdict)
			if newAuthFailure {
				m.config.Logger.Warn("a node is ignored, since its certificate is from another CA or has expired. The two nodes count separately, "+
					"so clients can exceed their limits. Give both nodes valid certificates from the same CA",
					"member", other.ID, "addr", other.Peer)
			}
		})
	}
}

// hasUnverified reports whether any live member has yet to respond to a probe.
func (t *memberTable) hasUnverified() bool {
	t.mu.Lock()
	defer t.mu.Unlock()
	for _, e := range t.others {
		if e.status != verified && e.State != Dead {
			return true
		}
	}
	return false
}

// isAuthenticated reports whether all live members have been probed and at least one of them has passed mutual
// authentication. If all of them fail, it is probably this node that has the wrong certificate. The result is always
// true without Config.Proven, or without other members.
func (t *memberTable) isAuthenticated() bool {
	t.mu.Lock()
	defer t.mu.Unlock()
	ours, others := 0, 0
	for _, e := range t.others {
		switch {
		case !t.requireAuth || e.State == Dead:
		case e.everResponded:
			ours++
		case e.authFailed:
			others++
		case e.State == Joining && e.probedLongerThan(joinerProbeTimeout):
			others++ // count it as failed instead of waiting: a joining member owns no partitions, and its port may be blocked
		default:
			return false
		}
	}
	return ours > 0 || others == 0
}

// startDueProbes returns the members that are due for a probe, and marks them as being probed. A member is not returned
// again until recordProbe has been called for it.
func (t *memberTable) startDueProbes() (all []Member) {
	t.mu.Lock()
	defer t.mu.Unlock()
	for name, e := range t.others {
		pause := time.Duration(0)
		switch {
		case e.authFailed:
			pause = authRetryInterval
		case e.probedLongerThan(unreachableAfter):
			pause = time.Second
		}
		if e.status != unverified || e.State == Dead || time.Since(e.lastProbe) < pause {
			continue
		}
		if e.firstProbe.IsZero() {
			e.firstProbe = time.Now()
		}
		e.status = probing
		e.lastProbe = time.Now()
		t.others[name] = e
		all = append(all, e.Member)
	}
	return all
}

// recordProbe stores the result of probing a member. It reports whether the member has failed authentication in this
// probe but not in the previous one.
func (t *memberTable) recordProbe(incarnation uint64, resident Resident, v Verdict) (newAuthFailure bool) {
	t.mu.Lock()
	defer t.mu.Unlock()
	for name, e := range t.others {
		if e.Boot != incarnation || e.status == verified {
			continue
		}
		newAuthFailure = v == Stranger && !e.authFailed
		e.status = unverified
		e.authFailed = v == Stranger
		e.verdict = v
		e.resident = resident
		if v == Alive {
			e.status = verified
			e.everResponded = true
		}
		t.others[name] = e
		if v == Alive || newAuthFailure {
			t.notifyChanged()
		}
	}
	return newAuthFailure
}

// A node may advertise an address at which others cannot reach it: a container only knows its address on its own host,
// and a host may have several addresses. The other nodes then learn of the node through its seeds, but can never
// connect to it. The rest of this file detects and reports such nodes.

// relistWindow is the time within which an unreachable member reappears after gossip has declared it dead. It reappears
// because it can still connect to other nodes and announce itself.
const relistWindow = 2 * pushPullInterval

// isListed reports whether the member is live, or was declared dead so recently that it may yet reappear.
func (e entry) isListed() bool { return e.State != Dead || time.Since(e.diedAt) < relistWindow }

// isUnreachable reports whether the member has failed probes for too long to have merely stopped. If this node itself
// (the incarnation self) responds at the member's address, the address is wrong and there is no need to wait.
func (e entry) isUnreachable(self uint64) bool {
	if e.status == verified || e.authFailed || e.firstProbe.IsZero() {
		return false
	}
	return e.resident.Boot == self || e.probedLongerThan(unreachableAfter)
}

func (t *memberTable) isUnreachable(incarnation uint64) bool {
	t.mu.Lock()
	defer t.mu.Unlock()
	for _, e := range t.others {
		if e.Boot == incarnation {
			return e.isUnreachable(t.self.Incarnation)
		}
	}
	return false
}

// markUnverified schedules new probes for a member whose peer port has stopped responding. Gossip may not notice the
// failure, since a firewall may block only that port.
func (t *memberTable) markUnverified(incarnation uint64) {
	t.mu.Lock()
	defer t.mu.Unlock()
	for name, e := range t.others {
		if e.Boot == incarnation && e.State != Dead && e.status == verified {
			e.probeState = probeState{firstProbe: time.Now(), everResponded: true, revived: e.revived}
			t.others[name] = e
			t.notifyChanged()
		}
	}
}

// unreachableReports returns a description of the problem for each unreachable member, sorted by id.
func (t *memberTable) unreachableReports() (all []string) {
	t.mu.Lock()
	defer t.mu.Unlock()
	for _, e := range t.others {
		if e.ID == t.self.ID {
			continue // another incarnation with this node's id, which checkActivation handles
		}
		// A dead member is taken to have stopped, rather than to advertise a wrong address, if it has responded before
		// or has not reappeared in gossip.
		hasStopped := e.State == Dead && (e.everResponded || !e.isListed())
		if !hasStopped && e.isUnreachable(t.self.Incarnation) {
			all = append(all, e.describeUnreachable(t.self))
		}
	}
	slices.Sort(all)
	return slices.Compact(all)
}

func (e entry) describeUnreachable(self meta) string {
	advice := "start " + e.ID + " with --advertise and an address at which other nodes reach it"
	switch {
	case e.Peer == self.Peer:
		return fmt.Sprintf("%s advertises %s, as this node does: start both with --advertise and an address at which other nodes reach them", e.ID, e.Peer)
	case e.resident.Boot == self.Incarnation:
		return fmt.Sprintf("%s advertises %s, which is this node: %s", e.ID, e.Peer, advice)
	case e.resident.Boot != 0:
		return fmt.Sprintf("%s advertises %s, where %s responds instead: %s", e.ID, e.Peer, e.resident.ID, advice)
	case e.verdict == Gone:
		return fmt.Sprintf("%s advertises %s, where connections are refused: open this port to the other nodes, or %s", e.ID, e.Peer, advice)
	}
	return fmt.Sprintf("%s advertises %s, where nothing responds: open this port to the other nodes, or %s", e.ID, e.Peer, advice)
}

// Unreached describes each member that does not respond at its advertised address, and how to fix that.
func (m *Members) Unreached() []string {
	if m.awaitingAddress.Load() {
		return []string{errNoAddress.Error()}
	}
	return m.table.unreachableReports()
}

func (m *Members) logUnreachable() {
	const about = "members that are not reached"
	unreached := strings.Join(m.Unreached(), "; ")
	if unreached == "" {
		if m.logged.forget(about) {
			m.config.Logger.Info("all members are reachable at their advertised addresses")
		}
	} else if m.logged.isNew(about, unreached) {
		m.config.Logger.Warn("some members cannot be reached at their advertised addresses. They count separately from this node, "+
			"so clients can exceed their limits",
			"members", unreached)
	}
}
