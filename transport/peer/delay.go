package peer

import (
	"time"

	"github.com/tokenring/tokenring/bucket"
)

// The owner counts the timeout of a forwarded check from when it reads the message. So after a stall it would decide checks
// whose senders have already applied their failure policy, and could lock out a key for checks that were all denied. The owner
// therefore estimates the delay of each message, and rejects such checks: see isTooLate.

const (
	// The clocks of two nodes may drift apart by one part in clockDrift, which is 200 ppm.
	clockDrift = 5000
	// A message delay that stays constant for steadyDelay no longer counts as a delay: the sender's clock has jumped, or the route
	// has become longer.
	steadyDelay = time.Second
	// steadyWithin is how much a delay may vary and still count as constant. The delays from two successive stalls differ by more.
	steadyWithin = 10 * time.Millisecond
)

// A delayMeter measures the delay of messages against the fastest one on their connection, so the clocks of the two nodes need
// not agree.
type delayMeter struct {
	sent     time.Duration // when the baseline message was sent, on the sender's clock
	received time.Time     // when the baseline message arrived
	since    time.Time     // start of the current series of delayed messages; zero if the last message was on time
	first    time.Duration // delay of the first message in that series
}

// delay returns how much longer a message took than the baseline. Sent is its timestamp, which older nodes leave at 0.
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
	case delay < time.Millisecond: // mere jitter, so the message counts as on time
		m.since = time.Time{}
	case m.since.IsZero() || lasted:
		m.since, m.first = now, delay
	}
	return delay
}

// isSteady reports whether a delay equals the first in the current series of late messages, apart from jitter and the drift of the
// clocks since then.
func (m *delayMeter) isSteady(delay time.Duration, now time.Time) bool {
	return (delay - m.first).Abs() <= steadyWithin+2*now.Sub(m.since)/clockDrift
}

// isTooLate reports whether a take could do harm, now that its caller has stopped waiting: it could lock its key, use tokens that
// the caller was denied, or count in a period in which it was not made.
func (q *checkRequest) isTooLate(delay time.Duration) bool {
	t := &q.take
	if delay < q.timeout || t.Op() != bucket.OpTake {
		return false
	}
	now := time.Now()
	turned := t.Limit.IsQuota() && t.Limit.PeriodAt(now.Add(-delay)) != t.Limit.PeriodAt(now)
	return t.Limit.Options().Lockout > 0 || t.DropIfLate || turned
}
