package peer

import (
	"time"

	"github.com/tokenring/tokenring/bucket"
)

// The budget of a check counts from its arrival, so a check that has waited for a stalled owner is still decided, although the
// failure policy has answered it. With a lockout, that could lock a key whose checks were all refused. So the owner measures
// how long each message was delayed, and leaves such checks undecided: see isTooLate.

const (
	// The clocks of two nodes may drift apart by one part in clockDrift, which is 200 ppm.
	clockDrift = 5000
	// steadyDelay is how long a delay may last. After that it is taken for a jump of the sender's clock, or a longer route.
	steadyDelay = time.Second
	// steadyWithin is by how much a delay may change meanwhile. Two stalls with no message between them differ by more.
	steadyWithin = 10 * time.Millisecond
)

// A delayMeter measures the delay of messages against the fastest one on their connection, so the clocks of the two nodes need
// not agree.
type delayMeter struct {
	sent     time.Duration // on the sender's clock, of the message that serves as the reference
	received time.Time     // of that message
	since    time.Time     // from when on all messages have been delayed; zero if the last one was not
	first    time.Duration // the delay at that time
}

// delay returns by how much a message is late. Sent is 0 from older nodes.
func (m *delayMeter) delay(sent time.Duration, now time.Time) time.Duration {
	if sent <= 0 {
		return 0
	}
	elapsed := now.Sub(m.received)
	delay := elapsed - elapsed/clockDrift - (sent - m.sent)
	lasted := !m.since.IsZero() && now.Sub(m.since) >= steadyDelay
	switch {
	case m.sent == 0 || delay <= 0 || (lasted && m.isSteady(delay, now)):
		*m = delayMeter{sent: sent, received: now}
		return 0
	case delay < time.Millisecond: // jitter
		m.since = time.Time{}
	case m.since.IsZero() || lasted:
		m.since, m.first = now, delay
	}
	return delay
}

// isSteady reports whether a delay equals the first one, apart from jitter and the drift of the clocks since then.
func (m *delayMeter) isSteady(delay time.Duration, now time.Time) bool {
	return (delay - m.first).Abs() <= steadyWithin+2*now.Sub(m.since)/clockDrift
}

// isTooLate reports whether a take could do harm, now that its caller has stopped waiting: it could lock its key, use tokens that
// the caller was denied, or count in a period in which it was not made.
func (q *question) isTooLate(delay time.Duration) bool {
	t := &q.take
	if delay < q.left || t.Op() != bucket.OpTake {
		return false
	}
	now := time.Now()
	turned := t.Limit.IsQuota() && t.Limit.PeriodAt(now.Add(-delay)) != t.Limit.PeriodAt(now)
	return t.Limit.Options().Lockout > 0 || t.DropIfLate || turned
}
