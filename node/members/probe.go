package members

import (
	"context"
	"fmt"
	"slices"
	"strings"
	"time"
)

// A Verdict is the result of probing the peer port of a boot.
type Verdict uint8

// The verdicts.
const (
	Unknown  Verdict = iota // nothing answers, but connections are not refused either
	Alive                   // this boot answers
	Gone                    // the port refuses connections, or another boot answers there
	Stranger                // it cannot prove that it belongs to the cluster
)

// A Prober finds out which node answers on the peer port of a member. If the member is gone, another node may
// have its address, and Probe returns that one.
type Prober interface {
	Probe(context.Context, Member) (Resident, Verdict)
}

const (
	// A stranger is probed again after this time: its certificate may have been replaced.
	authRetryInterval = 5 * time.Second
	// joinerPatience is how long a joining node waits for the proof of another one.
	joinerProbeTimeout = time.Second
	// A listed member may be silent for so long before it counts as unreached. It may just have stopped, and
	// gossip needs up to three seconds to notice.
	unreachableAfter = 4 * time.Second
)

// proof says whether the peer port of a member has answered.
type probeStatus uint8

const (
	unverified probeStatus = iota
	probing                // a probe is under way
	verified
)

// A probeState is what probes have shown of a member: whether it belongs to the cluster, and whether it
// answers at the address that it advertises.
type probeState struct {
	status        probeStatus
	everResponded bool // at least once
	authFailed    bool // the last probe found that it does not belong to the cluster
	firstProbe    time.Time
	lastProbe     time.Time
	verdict       Verdict
	resident      Resident // the node that answers at its address
	// returned is set if gossip found the member dead and then heard of it again: it runs, though its peer
	// port refuses connections.
	revived bool
}

// probedLongerThan reports whether probing of the member began more than d ago.
func (p probeState) probedLongerThan(d time.Duration) bool {
	return !p.firstProbe.IsZero() && time.Since(p.firstProbe) > d
}

// probeUnproven probes the members that have not answered yet. With Config.Proven, this node does not become
// active before they have: the View leaves them out, so it would take itself for the only node.
func (m *Members) probeUnverified(ctx context.Context) {
	for _, other := range m.table.startDueProbes() {
		m.workers.Go(func() {
			r, verdict := m.config.Prober.Probe(ctx, other)
			newAuthFailure := m.table.recordProbe(other.Boot, r, verdict)
			if newAuthFailure {
				m.config.Logger.Warn("a node is ignored, since its certificate is from another authority or has expired: callers of this node do not share limits with it. Give both nodes valid certificates of one authority",
					"member", other.ID, "addr", other.Peer)
			}
		})
	}
}

// hasUnproven reports whether there are living members that have yet to answer a probe.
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

// belongs reports whether all members have been probed, and at least one has proved that it is of this
// cluster. If all seem to be strangers, this node is the stranger. It is true without Config.Proven, or
// without other members.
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
			others++ // it holds nothing, and may never answer if its port is blocked
		default:
			return false
		}
	}
	return ours > 0 || others == 0
}

// unproven returns the members to probe next. They are not returned again before proved is called for them.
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

// proved notes the result of probing a member, and reports whether that has just turned out to be a stranger.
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

// A node advertises an address at which others should reach it, and may be wrong: a container only knows its
// address on its own machine, and a machine may have several. Others then hear of the node through its seeds,
// but never reach it. This file finds and reports such nodes.

// Gossip finds a member dead that no node reaches. As it goes on exchanging states with others, it is listed
// again within this time.
const relistWindow = 2 * pushPullInterval

// isListed reports whether a member that does not answer is still listed, or will be again.
func (e entry) isListed() bool { return e.State != Dead || time.Since(e.diedAt) < relistWindow }

// isUnreached reports whether a member has been silent for too long to have just stopped. If this node itself
// answers at the address of the member, it need not wait: the address is wrong.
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

// resetProof has a member probed again that no longer answers on its peer port. Gossip may not notice: a
// firewall may block that port alone.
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

// unreached says for each member that has been silent for long what is wrong, ordered by id.
func (t *memberTable) unreachableReports() (all []string) {
	t.mu.Lock()
	defer t.mu.Unlock()
	for _, e := range t.others {
		if e.ID == t.self.ID {
			continue // an earlier run of this node: see clearOrFail
		}
		// A dead member that has answered before has just stopped.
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
		return fmt.Sprintf("%s says that it is at %s, as this node does: start both with --advertise and an address at which other nodes reach them", e.ID, e.Peer)
	case e.resident.Boot == self.Incarnation:
		return fmt.Sprintf("%s says that it is at %s, which is this node: %s", e.ID, e.Peer, advice)
	case e.resident.Boot != 0:
		return fmt.Sprintf("%s says that it is at %s, where %s answers: %s", e.ID, e.Peer, e.resident.ID, advice)
	case e.verdict == Gone:
		return fmt.Sprintf("%s says that it is at %s, where connections are refused: let nodes reach this port, or %s", e.ID, e.Peer, advice)
	}
	return fmt.Sprintf("%s says that it is at %s, where nothing answers: let nodes reach this port, or %s", e.ID, e.Peer, advice)
}

// Unreached says what is wrong with each member that does not answer where it should, and how to mend it.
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
			m.config.Logger.Info("all members are reached where they say they are")
		}
	} else if m.logged.isNew(about, unreached) {
		m.config.Logger.Warn("members cannot be reached where they say they are, so their callers and those of this node do not share limits",
			"members", unreached)
	}
}
