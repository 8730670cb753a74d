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
	clockWindow  = 10 * time.Second // in which the fastest message of a peer counts
	compareEvery = time.Second
	// holdAlone is how long a node that has lost all peers ignores a jump of its own clock. It may be cut off, not the last one.
	holdAlone = 10 * time.Minute
	// refutedFor is how long after a start a clock that is behind the time on disk yields to any other. It may have been corrected.
	refutedFor = 10 * time.Minute
	// continuesWithin is how far after the time on disk the machine's clock may be, and still count as the same clock.
	continuesWithin = 24 * time.Hour
)

// daytime compares the clocks of the nodes. The keeper's lock guards it. Its durations count from the start of the keeper.
//
// The clock of the store has three states:
//
//	provisional  it runs on from the time on disk, until the first comparison or the first decision
//	direct       it is the machine's clock, as long as this node has met no other
//	held         it runs by the monotonic clock from one comparison to the next, so a jump takes effect only if others share it
type daytime struct {
	clock  *bucket.Clock
	now    func() time.Duration
	log    *slog.Logger
	behind prometheus.Gauge

	provisional bool
	trust       clocks.Trust
	peers       map[uint64]*peerClock // by boot
	saved       time.Duration         // the time on disk, as a clocks.Reading; 0 without one
	compared    time.Duration         // when compare last ran
	lastPeer    time.Duration         // when it last had a peer, or 0
	machine     time.Duration         // the machine's clock then, as a clocks.Reading
	wrong       bool                  // that clock does not count
	hasUsage    bool                  // as of the last tick
	overruled   bool                  // see wasOverruled
}

// A peerClock is what the messages of a node say of its clock.
type peerClock struct {
	// The readings of its machine's clock in this window and the one before. Messages take time to arrive, so the
	// largest is the best.
	current, previous time.Duration
	turned            time.Duration
	correction        time.Duration
	trust             clocks.Trust
}

func (p *peerClock) reading() clocks.Reading {
	machine := max(p.current, p.previous)
	return clocks.Reading{Machine: machine, Corrected: machine - p.correction, Trust: p.trust}
}

func newDaytime(c Config, now func() time.Duration) *daytime {
	d := &daytime{clock: c.Buckets.Clock(), now: now, log: c.Logger, peers: map[uint64]*peerClock{}}
	d.behind = prometheus.NewGauge(prometheus.GaugeOpts{
		Name: "tokenring_clock_behind_seconds",
		Help: "How far the clock of this machine is behind the cluster's time. Quotas use the cluster's time if the two differ by more than 10 s.",
	})
	c.Metrics.MustRegister(d.behind)
	return d
}

// read returns a time as package clocks compares it.
func (d *daytime) read(t time.Time) time.Duration { return time.Duration(t.UnixNano()) - d.now() }

// date returns the best guess of the present time, in Unix nanoseconds.
func (d *daytime) date() int64 {
	if d.provisional {
		return d.clock.Machine().UnixNano()
	}
	return d.clock.Now().UnixNano()
}

// resume lets the store's clock run on from the time at which its buckets were saved. So a wrong machine clock cannot expire those
// buckets before this node has compared clocks.
func (d *daytime) resume(saved int64) {
	if saved == 0 || d.provisional && saved < d.clock.Now().UnixNano() { // a snapshot overlaps with the log
		return
	}
	d.provisional = true
	d.clock.Set(time.Unix(0, saved))
	d.saved = d.read(time.Unix(0, saved))
	d.trust = d.trustInMachine()
	if downtime := d.clock.Machine().Sub(time.Unix(0, saved)); -clocks.Tolerance <= downtime && downtime <= continuesWithin {
		d.trust = clocks.InUse
	}
}

// trustInMachine ranks the machine's clock, as long as nothing has proven it.
func (d *daytime) trustInMachine() clocks.Trust {
	isBehindDisk := d.saved != 0 && d.read(d.clock.Machine()) < d.saved-clocks.Tolerance
	if isBehindDisk && d.now() < refutedFor {
		return clocks.Refuted
	}
	return clocks.Unproven
}

// settle ends the provisional time, since this node is about to decide. If it has met no peer, only its own clock is left.
func (d *daytime) settle() {
	if d.provisional {
		d.provisional = false
		d.clock.Correct(0)
	}
}

// stamp tells another node the time.
func (d *daytime) stamp(n *Note) {
	n.Clock, n.Trust = d.clock.Machine().UnixNano(), uint8(d.trust)
	if ahead := time.Duration(n.Clock - d.date()); !clocks.Agree(ahead, 0) {
		n.Correction = ahead
	}
	if !d.provisional {
		n.Latest = d.clock.Latest()
	}
}

// receive takes the time from a message of another node, before anything else in it is used.
func (d *daytime) receive(boot uint64, n *Note, nodes int) {
	if n.Clock == 0 { // an older node, whose buckets need some time too
		d.settle()
		return
	}
	now := d.now()
	machine, peer := time.Duration(n.Clock)-now, d.peers[boot]
	isNew := peer == nil || !clocks.Agree(machine, peer.current)
	switch {
	case isNew:
		peer = &peerClock{current: machine, previous: machine, turned: now}
		d.peers[boot] = peer
	case now-peer.turned >= clockWindow:
		peer.previous, peer.current = peer.current, machine
		peer.turned = now
	default:
		peer.current = max(peer.current, machine)
	}
	peer.correction, peer.trust = n.Correction, clocks.Trust(n.Trust)
	if isNew {
		d.compare(nodes)
	}
	// A period that a wrong clock has begun must not end the present one here.
	if n.Latest > d.clock.Latest() && clocks.Agree(peer.reading().Corrected, d.read(d.clock.Now())) {
		d.clock.Heard(n.Latest)
	}
}

// tick compares the clocks, if it is time to. hasUsage says that this node has owned buckets.
func (d *daytime) tick(nodes int, hasUsage bool) {
	d.hasUsage = hasUsage
	if d.trust == clocks.Refuted {
		d.trust = d.trustInMachine()
	}
	if hasUsage && d.trust == clocks.Unproven {
		d.trust = clocks.InUse
	}
	if d.now()-d.compared < compareEvery || d.provisional {
		return
	}
	d.compare(nodes)
	if d.clock.Forget() {
		d.log.Warn("a wrong clock had started quota periods more than a day in the future. Their usage now counts in the current periods")
	}
}

// compare sets the clock of the store to the time of a cluster of so many nodes.
func (d *daytime) compare(nodes int) {
	d.compared = d.now()
	machine, before := d.read(d.clock.Machine()), d.read(d.clock.Now())
	if len(d.peers) == 0 && !d.holdsAlone(machine) {
		d.lastPeer = 0
		d.clock.Correct(0)
		d.report(0)
		return
	}
	isFirst := d.lastPeer == 0
	own := clocks.Reading{Machine: machine, Corrected: before, Trust: d.trust}
	if isFirst {
		own.Corrected = machine
	}
	if !d.trust.IsProven() {
		own.Corrected, own.Trust = machine, d.trustInMachine()
	}
	var peers []clocks.Reading
	for _, p := range d.peers {
		peers = append(peers, p.reading())
	}
	if len(peers) > 0 {
		d.lastPeer, d.machine = max(d.compared, 1), machine
	}
	agreed, trust := clocks.Choose(own, peers, nodes)
	wasGuess := d.hasUsage && d.trust != clocks.Confirmed
	d.overruled = d.overruled || wasGuess && !clocks.Agree(before, agreed)
	d.provisional, d.trust = false, trust
	d.report(machine - agreed)
	if !d.wrong {
		agreed = machine
	}
	if isFirst || (agreed-before).Abs() > time.Millisecond { // less is the noise of reading two clocks
		d.clock.Set(time.Unix(0, int64(agreed+d.now())))
	}
	if clocks.Outvoted(before, agreed, peers) {
		d.clock.Rewind()
	}
}

// wasOverruled reports whether, since the last call, other nodes have shown that this one has counted usage by a wrong time.
func (d *daytime) wasOverruled() bool {
	overruled := d.overruled
	d.overruled = false
	return overruled
}

// holdsAlone reports whether a node without peers stays with the time that it had with them, given its machine's clock. In the end it
// follows a jump of that, which may be a correction.
func (d *daytime) holdsAlone(machine time.Duration) bool {
	return d.lastPeer != 0 && (d.now()-d.lastPeer <= holdAlone || clocks.Agree(machine, d.machine))
}

// report publishes how far the machine's clock is ahead.
func (d *daytime) report(ahead time.Duration) {
	d.behind.Set(-ahead.Seconds())
	d.wrong = !clocks.Agree(ahead, 0)
}
