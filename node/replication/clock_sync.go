package replication

import (
	"log/slog"
	"time"

	"github.com/prometheus/client_golang/prometheus"

	"github.com/tokenring/tokenring/bucket"
	"github.com/tokenring/tokenring/node/internal/clocks"
)

// This file keeps the clock of the store at the time of the cluster: see package clocks.

const (
	clockWindow  = 10 * time.Second // a peer's clock is estimated from its least delayed message in the last two such windows
	compareEvery = time.Second
	// holdoverFor is how long a node that has lost all peers ignores a jump of its system clock, since the others may
	// still be running behind a network partition.
	holdoverFor = 10 * time.Minute
	// refutedFor is how long after a start any peer's clock is preferred to a system clock that is behind the time
	// saved on disk. The distrust ends because the saved time may have been the wrong one.
	refutedFor = 10 * time.Minute
	// maxPlausibleDowntime is how far the system clock may be ahead of the time saved on disk, and still be trusted as
	// the clock by which the saved usage was counted.
	maxPlausibleDowntime = 24 * time.Hour
)

// A clockSync compares the wall clocks of the nodes, and sets the store's clock to the time that they agree on. The
// keeper's lock guards it. Its timestamps are monotonic times since the keeper was created.
//
// The clock of the store has three states:
//
//	provisional  it runs on from the time on disk, until the first comparison or the first decision
//	direct       it is the system clock, as long as this node has met no other
//	held         it runs by the monotonic clock from one comparison to the next, so a jump takes effect only if others share it
type clockSync struct {
	clock  *bucket.Clock
	now    func() time.Duration
	log    *slog.Logger
	behind prometheus.Gauge

	provisional bool
	trust       clocks.Trust
	peers       map[uint64]*peerClock // by boot ID
	saved       time.Duration         // the time saved on disk minus the monotonic time (see offsetOf); 0 if there is none
	comparedAt  time.Duration         // when compare last ran
	lastPeerAt  time.Duration         // when compare last had a peer, or 0
	system      time.Duration         // the system clock minus the monotonic time, as of lastPeerAt
	isSkewed    bool                  // the system clock disagrees with the cluster's time
	hasUsage    bool                  // this node has owned buckets, as of the last tick
	overruled   bool                  // peers have shown that this node has counted usage by a wrong time
}

// A peerClock estimates a peer's clock from the timestamps of its messages.
type peerClock struct {
	// The largest offsets of the peer's system clock in this clockWindow and the previous one. Network delay only
	// lowers an offset, so the largest is the most accurate.
	current, previous time.Duration
	windowStart       time.Duration
	correction        time.Duration
	trust             clocks.Trust
}

func (p *peerClock) reading() clocks.Reading {
	system := max(p.current, p.previous)
	return clocks.Reading{Machine: system, Corrected: system - p.correction, Trust: p.trust}
}

func newClockSync(c Config, now func() time.Duration) *clockSync {
	cs := &clockSync{clock: c.Buckets.Clock(), now: now, log: c.Logger, peers: map[uint64]*peerClock{}}
	cs.behind = prometheus.NewGauge(prometheus.GaugeOpts{
		Name: "tokenring_clock_behind_seconds",
		Help: "How far the clock of this machine is behind the cluster's time. Quotas use the cluster's time if the two differ by more than 10 s.",
	})
	c.Metrics.MustRegister(cs.behind)
	return cs
}

// offsetOf returns a wall-clock time minus the keeper's monotonic time. The offset of a steady clock is constant, so
// readings from different moments can be compared.
func (cs *clockSync) offsetOf(t time.Time) time.Duration {
	return time.Duration(t.UnixNano()) - cs.now()
}

// date returns the best guess of the present time, in Unix nanoseconds.
func (cs *clockSync) date() int64 {
	if cs.provisional {
		return cs.clock.Machine().UnixNano()
	}
	return cs.clock.Now().UnixNano()
}

// resume lets the store's clock run on from the time at which its buckets were saved. So a wrong machine clock cannot expire those
// buckets before this node has compared clocks.
func (cs *clockSync) resume(saved int64) {
	// A snapshot and the change log overlap in time, so saved times can come out of order. Keep the latest.
	if saved == 0 || cs.provisional && saved < cs.clock.Now().UnixNano() {
		return
	}
	cs.provisional = true
	cs.clock.Set(time.Unix(0, saved))
	cs.saved = cs.offsetOf(time.Unix(0, saved))
	cs.trust = cs.trustInSystemClock()
	if downtime := cs.clock.Machine().Sub(time.Unix(0, saved)); -clocks.Tolerance <= downtime && downtime <= maxPlausibleDowntime {
		cs.trust = clocks.InUse
	}
}

// trustInSystemClock rates the system clock before peers or counted usage have confirmed it. Shortly after a start, a clock that is
// behind the time saved on disk counts as wrong.
func (cs *clockSync) trustInSystemClock() clocks.Trust {
	isBehindDisk := cs.saved != 0 && cs.offsetOf(cs.clock.Machine()) < cs.saved-clocks.Tolerance
	if isBehindDisk && cs.now() < refutedFor {
		return clocks.Refuted
	}
	return clocks.Unproven
}

// endProvisional switches the store from the time saved on disk to the system clock, unless a comparison with a peer
// has set it already. Call it before the store's buckets are used.
func (cs *clockSync) endProvisional() {
	if cs.provisional {
		cs.provisional = false
		cs.clock.Correct(0)
	}
}

// stamp adds this node's clock readings to an outgoing message.
func (cs *clockSync) stamp(n *Note) {
	n.Clock, n.Trust = cs.clock.Machine().UnixNano(), uint8(cs.trust)
	if ahead := time.Duration(n.Clock - cs.date()); !clocks.Agree(ahead, 0) {
		n.Correction = ahead
	}
	if !cs.provisional {
		n.Latest = cs.clock.Latest()
	}
}

// receive records the clock readings in a peer's message. Call it before using the message's buckets, which a wrong
// clock could expire.
func (cs *clockSync) receive(boot uint64, n *Note, nodes int) {
	if n.Clock == 0 { // an older release sends no time, so use the local system clock for its buckets
		cs.endProvisional()
		return
	}
	now := cs.now()
	system, peer := time.Duration(n.Clock)-now, cs.peers[boot]
	isNew := peer == nil || !clocks.Agree(system, peer.current)
	switch {
	case isNew:
		peer = &peerClock{current: system, previous: system, windowStart: now}
		cs.peers[boot] = peer
	case now-peer.windowStart >= clockWindow:
		peer.previous, peer.current = peer.current, system
		peer.windowStart = now
	default:
		peer.current = max(peer.current, system)
	}
	peer.correction, peer.trust = n.Correction, clocks.Trust(n.Trust)
	if isNew {
		cs.compare(nodes)
	}
	// Adopt the peer's latest quota period only if our clocks agree, or a wrong clock would end the current period here.
	if n.Latest > cs.clock.Latest() && clocks.Agree(peer.reading().Corrected, cs.offsetOf(cs.clock.Now())) {
		cs.clock.Heard(n.Latest)
	}
}

// tick compares the clocks, if it is time to. hasUsage says that this node has owned buckets.
func (cs *clockSync) tick(nodes int, hasUsage bool) {
	cs.hasUsage = hasUsage
	if cs.trust == clocks.Refuted {
		cs.trust = cs.trustInSystemClock()
	}
	if hasUsage && cs.trust == clocks.Unproven {
		cs.trust = clocks.InUse
	}
	if cs.now()-cs.comparedAt < compareEvery || cs.provisional {
		return
	}
	cs.compare(nodes)
	if cs.clock.Forget() {
		cs.log.Warn("a wrong clock had started quota periods more than a day in the future. Their usage now counts in the current periods")
	}
}

// compare sets the store's clock to the cluster's time. nodes is the size of the cluster.
func (cs *clockSync) compare(nodes int) {
	cs.comparedAt = cs.now()
	system, before := cs.offsetOf(cs.clock.Machine()), cs.offsetOf(cs.clock.Now())
	if len(cs.peers) == 0 && !cs.isInHoldover(system) {
		cs.lastPeerAt = 0
		cs.clock.Correct(0)
		cs.recordSkew(0)
		return
	}
	isFirst := cs.lastPeerAt == 0
	own := clocks.Reading{Machine: system, Corrected: before, Trust: cs.trust}
	if isFirst {
		own.Corrected = system
	}
	if !cs.trust.IsProven() {
		own.Corrected, own.Trust = system, cs.trustInSystemClock()
	}
	var peers []clocks.Reading
	for _, p := range cs.peers {
		peers = append(peers, p.reading())
	}
	if len(peers) > 0 {
		cs.lastPeerAt, cs.system = max(cs.comparedAt, 1), system
	}
	agreed, trust := clocks.Choose(own, peers, nodes)
	wasGuess := cs.hasUsage && cs.trust != clocks.Confirmed
	cs.overruled = cs.overruled || wasGuess && !clocks.Agree(before, agreed)
	cs.provisional, cs.trust = false, trust
	cs.recordSkew(system - agreed)
	if !cs.isSkewed {
		agreed = system
	}
	if isFirst || (agreed-before).Abs() > time.Millisecond { // a smaller difference is measurement noise
		cs.clock.Set(time.Unix(0, int64(agreed+cs.now())))
	}
	if clocks.Outvoted(before, agreed, peers) {
		cs.clock.Rewind()
	}
}

// wasOverruled reports whether, since the last call, other nodes have shown that this one has counted usage by a wrong time.
func (cs *clockSync) wasOverruled() bool {
	overruled := cs.overruled
	cs.overruled = false
	return overruled
}

// isInHoldover reports whether a node that has lost its peers keeps the time that it agreed on with them. If its system
// clock has jumped since, it does so only for holdoverFor, because the jump may be a correction.
func (cs *clockSync) isInHoldover(system time.Duration) bool {
	return cs.lastPeerAt != 0 && (cs.now()-cs.lastPeerAt <= holdoverFor || clocks.Agree(system, cs.system))
}

// recordSkew records how far the system clock is ahead of the cluster's time, and updates the metric.
func (cs *clockSync) recordSkew(ahead time.Duration) {
	cs.behind.Set(-ahead.Seconds())
	cs.isSkewed = !clocks.Agree(ahead, 0)
}
