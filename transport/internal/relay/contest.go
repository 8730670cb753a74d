package relay

import (
	"context"
	"sync"
	"time"
)

const (
	// patience is how long to wait for the response to a probe on the network path under test. It covers one TCP
	// retransmission (200 ms), so that a lost packet does not make the next probe late too.
	patience = 400 * time.Millisecond
	// Every largeEvery-th probe spans several packets, to detect a wrong MTU. The others are small, which shows packet
	// loss better, since no later packet triggers a fast retransmit.
	largeEvery = 5

	// Callers such as Envoy have timeouts so short that a busy host sometimes misses them on any network path. So a path
	// that misses one counts as slow only if it is leastLag slower than another path for laggingRounds probes in a row.
	leastLag      = 5 * time.Millisecond
	laggingRounds = 10
)

// A contest compares two network paths to a member's peer port: the one under test (subject) and a control. Each round
// probes both at the same moment, so that a slow member or a stall of this node delays both alike.
type contest struct {
	subject, control *lane
	slowAfter        time.Duration
	missed           time.Duration // the shortest timeout that has expired on a request to the member
	rounds, lagging  int

	end     context.CancelFunc
	running sync.WaitGroup
}

// A finding is the result of a probe round for the path under test.
type finding int

const (
	timely finding = iota // in time, or not much later than on the control path, with which it is compared
	late
	void   // inconclusive, since the control path was late
	better // only the control was late
)

// startContest opens a connection over each of the two paths. It returns nil if the control path does not open.
func (m *Mesh) startContest(x *member, missed time.Duration, subject, control attempt) *contest {
	ctx, end := context.WithCancel(x.life)
	c := &contest{subject: newLane(), control: newLane(), slowAfter: m.slowAfter(), missed: missed, end: end}
	c.running.Go(func() { m.serveLane(ctx, x, c.subject, subject) })
	c.running.Go(func() { m.serveLane(ctx, x, c.control, control) })
	if !c.awaitControl() {
		c.close()
		return nil
	}
	return c
}

// slowAfter returns the round-trip time above which a path counts as slow. That is half the timeout, since a multi-limit
// check needs two round trips. It is capped, so that heartbeats arrive in time even if that timeout is long.
func (m *Mesh) slowAfter() time.Duration {
	return min(max(m.config.Timeout/2, 10*time.Millisecond), heartbeatEvery)
}

func (c *contest) close() {
	c.end()
	c.running.Wait()
}

// awaitControl waits until the control path (the baseline of the comparison) has opened or has answered its pending
// probe, and reports whether it has.
func (c *contest) awaitControl() bool {
	_, ok := c.control.await(time.Now().Add(openTime))
	return ok
}

func (c *contest) round() finding {
	begin := time.Now()
	c.subject.send(c.isLarge())
	control, ok := c.controlRound()
	if !ok && c.subject.hasResponded(begin.Add(c.slowAfter)) {
		return better
	}
	if !ok {
		return void
	}
	bound := max(c.slowAfter, control+c.slowAfter/2)
	at, ok := c.subject.await(begin.Add(max(patience, bound)))
	took := at.Sub(begin)
	c.lagging++
	if took <= c.missed || took < control+leastLag || control > c.missed {
		c.lagging = 0
	}
	if !ok || took > bound || c.lagging >= laggingRounds {
		return late
	}
	return timely
}

// controlRound probes the control path (the baseline of the comparison), and returns the round-trip time. ok is false if
// that is too slow for a check.
func (c *contest) controlRound() (took time.Duration, ok bool) {
	begin := time.Now()
	c.control.send(c.isLarge())
	c.rounds++
	at, ok := c.control.await(begin.Add(2 * c.slowAfter))
	return at.Sub(begin), ok
}

func (c *contest) isLarge() bool { return c.rounds%largeEvery == 0 }

// A lane is the connection over one of two network paths that are being compared, with at most one probe in flight.
// Opening it counts as the first probe.
type lane struct {
	probes    chan bool      // requests a probe, a large one if true; capacity 1
	responses chan time.Time // delivers the arrival time of each response; capacity 1; closed when the connection has failed
	busy      bool           // a probe is in flight
}

func newLane() *lane {
	return &lane{probes: make(chan bool, 1), responses: make(chan time.Time, 1), busy: true}
}

// serveLane connects to x with open, and sends a probe whenever l requests one, until a probe fails or ctx ends.
func (m *Mesh) serveLane(ctx context.Context, x *member, l *lane, open attempt) {
	defer close(l.responses)
	conn, err := open(ctx)
	if err != nil {
		return
	}
	conn = tie(ctx, conn)
	defer conn.Close()
	probe, err := m.config.Prober(conn, x.Boot)
	for err == nil {
		l.responses <- time.Now()
		select {
		case large := <-l.probes:
			err = probe(large)
		case <-ctx.Done():
			return
		}
	}
}

// send sends a probe, unless the last one is still in flight.
func (l *lane) send(large bool) {
	if len(l.responses) > 0 {
		<-l.responses
		l.busy = false
	}
	if !l.busy {
		l.busy = true
		l.probes <- large
	}
}

// hasResponded reports whether the response to the last probe has arrived, no later than deadline. It does not block.
func (l *lane) hasResponded(deadline time.Time) bool {
	select {
	case at, ok := <-l.responses:
		l.busy = !ok
		return ok && !at.After(deadline)
	default:
		return false
	}
}

// await waits for the response to the last probe, and returns its arrival time. ok is false after a connection error or
// the deadline.
func (l *lane) await(deadline time.Time) (at time.Time, ok bool) {
	timer := time.NewTimer(time.Until(deadline))
	defer timer.Stop()
	select {
	case at, ok = <-l.responses:
		l.busy = !ok
	case <-timer.C:
	}
	return at, ok
}
