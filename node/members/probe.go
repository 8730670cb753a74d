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
	strangerRetry = 5 * time.Second
	// joinerPatience is how long a joining node waits for the proof of another one.
	joinerPatience = time.Second
	// A listed member may be silent for so long before it counts as unreached. It may just have stopped, and
	// gossip needs up to three seconds to notice.
	unreachedAfter = 4 * time.Second
)

// proof says whether the peer port of a member has answered.
type proof uint8

const (
	unproven proof = iota
	proving        // a probe is under way
	proven
)

// A probeState is what probes have shown of a member: whether it belongs to the cluster, and whether it
// answers at the address that it advertises.
type probeState struct {
	proof      proof
	answered   bool // at least once
	stranger   bool // the last probe found that it does not belong to the cluster
	firstAsked time.Time
	lastAsked  time.Time
	verdict    Verdict
	resident   Resident // the node that answers at its address
	// returned is set if gossip found the member dead and then heard of it again: it runs, though its peer
	// port refuses connections.
	returned bool
}

// probedLongerThan reports whether probing of the member began more than d ago.
func (p probeState) probedLongerThan(d time.Duration) bool {
	return !p.firstAsked.IsZero() && time.Since(p.firstAsked) > d
}

// probeUnproven probes the members that have not answered yet. With Config.Proven, this node does not become
// active before they have: the View leaves them out, so it would take itself for the only node.
func (m *Members) probeUnproven(ctx context.Context) {
	for _, other := range m.record.unproven() {
		m.running.Go(func() {
			r, verdict := m.config.Prober.Probe(ctx, other)
			newStranger := m.record.proved(other.Boot, r, verdict)
			if newStranger {
				m.config.Logger.Warn("a node is ignored, since its certificate is from another authority or has expired: callers of this node do not share limits with it. Give both nodes valid certificates of one authority",
					"member", other.ID, "addr", other.Peer)
			}
		})
	}
}

// hasUnproven reports whether there are living members that have yet to answer a probe.
func (r *record) hasUnproven() bool {
	r.mu.Lock()
	defer r.mu.Unlock()
	for _, e := range r.others {
		if e.proof != proven && e.State != Dead {
			return true
		}
	}
	return false
}

// belongs reports whether all members have been probed, and at least one has proved that it is of this
// cluster. If all seem to be strangers, this node is the stranger. It is true without Config.Proven, or
// without other members.
func (r *record) belongs() bool {
	r.mu.Lock()
	defer r.mu.Unlock()
	ours, others := 0, 0
	for _, e := range r.others {
		switch {
		case !r.needsProof || e.State == Dead:
		case e.answered:
			ours++
		case e.stranger:
			others++
		case e.State == Joining && e.probedLongerThan(joinerPatience):
			others++ // it holds nothing, and may never answer if its port is blocked
		default:
			return false
		}
	}
	return ours > 0 || others == 0
}

// unproven returns the members to probe next. They are not returned again before proved is called for them.
func (r *record) unproven() (all []Member) {
	r.mu.Lock()
	defer r.mu.Unlock()
	for name, e := range r.others {
		pause := time.Duration(0)
		switch {
		case e.stranger:
			pause = strangerRetry
		case e.probedLongerThan(unreachedAfter):
			pause = time.Second
		}
		if e.proof != unproven || e.State == Dead || time.Since(e.lastAsked) < pause {
			continue
		}
		if e.firstAsked.IsZero() {
			e.firstAsked = time.Now()
		}
		e.proof = proving
		e.lastAsked = time.Now()
		r.others[name] = e
		all = append(all, e.Member)
	}
	return all
}

// proved notes the result of probing a member, and reports whether that has just turned out to be a stranger.
func (r *record) proved(boot uint64, instead Resident, v Verdict) (stranger bool) {
	r.mu.Lock()
	defer r.mu.Unlock()
	for name, e := range r.others {
		if e.Boot != boot || e.proof == proven {
			continue
		}
		stranger = v == Stranger && !e.stranger
		e.proof = unproven
		e.stranger = v == Stranger
		e.verdict = v
		e.resident = instead
		if v == Alive {
			e.proof = proven
			e.answered = true
		}
		r.others[name] = e
		if v == Alive || stranger {
			r.poke()
		}
	}
	return stranger
}

// A node advertises an address at which others should reach it, and may be wrong: a container only knows its
// address on its own machine, and a machine may have several. Others then hear of the node through its seeds,
// but never reach it. This file finds and reports such nodes.

// Gossip finds a member dead that no node reaches. As it goes on exchanging states with others, it is listed
// again within this time.
const relisted = 2 * exchangeEvery

// isListed reports whether a member that does not answer is still listed, or will be again.
func (e entry) isListed() bool { return e.State != Dead || time.Since(e.diedAt) < relisted }

// isUnreached reports whether a member has been silent for too long to have just stopped. If this node itself
// answers at the address of the member, it need not wait: the address is wrong.
func (e entry) isUnreached(self uint64) bool {
	if e.proof == proven || e.stranger || e.firstAsked.IsZero() {
		return false
	}
	return e.resident.Boot == self || e.probedLongerThan(unreachedAfter)
}

func (r *record) isUnreached(boot uint64) bool {
	r.mu.Lock()
	defer r.mu.Unlock()
	for _, e := range r.others {
		if e.Boot == boot {
			return e.isUnreached(r.self.Boot)
		}
	}
	return false
}

// resetProof has a member probed again that no longer answers on its peer port. Gossip may not notice: a
// firewall may block that port alone.
func (r *record) resetProof(boot uint64) {
	r.mu.Lock()
	defer r.mu.Unlock()
	for name, e := range r.others {
		if e.Boot == boot && e.State != Dead && e.proof == proven {
			e.probeState = probeState{firstAsked: time.Now(), answered: true, returned: e.returned}
			r.others[name] = e
			r.poke()
		}
	}
}

// unreached says for each member that has been silent for long what is wrong, ordered by id.
func (r *record) unreached() (all []string) {
	r.mu.Lock()
	defer r.mu.Unlock()
	for _, e := range r.others {
		if e.ID == r.self.ID {
			continue // an earlier run of this node: see clearOrFail
		}
		// A dead member that has answered before has just stopped.
		hasStopped := e.State == Dead && (e.answered || !e.isListed())
		if !hasStopped && e.isUnreached(r.self.Boot) {
			all = append(all, e.unreachable(r.self))
		}
	}
	slices.Sort(all)
	return slices.Compact(all)
}

func (e entry) unreachable(self meta) string {
	advice := "start " + e.ID + " with --advertise and an address at which other nodes reach it"
	switch {
	case e.Peer == self.Peer:
		return fmt.Sprintf("%s says that it is at %s, as this node does: start both with --advertise and an address at which other nodes reach them", e.ID, e.Peer)
	case e.resident.Boot == self.Boot:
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
	if m.addressless.Load() {
		return []string{errNoAddress.Error()}
	}
	return m.record.unreached()
}

func (m *Members) logUnreached() {
	const about = "members that are not reached"
	unreached := strings.Join(m.Unreached(), "; ")
	if unreached == "" {
		if m.remarks.forget(about) {
			m.config.Logger.Info("all members are reached where they say they are")
		}
	} else if m.remarks.isNew(about, unreached) {
		m.config.Logger.Warn("members cannot be reached where they say they are, so their callers and those of this node do not share limits",
			"members", unreached)
	}
}
