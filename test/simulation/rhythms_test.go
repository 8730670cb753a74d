package simulation

import (
	"context"
	"time"

	"github.com/tokenring/tokenring/bucket"
	"github.com/tokenring/tokenring/node"
	"github.com/tokenring/tokenring/transport/peer"
)

// A rhythm stalls a process again and again, as a garbage collector or a CPU limit does.
type rhythm struct {
	runs, stalls span // each time is drawn from these
}

// A beat is one stall of a rhythm.
type beat struct{ begin, end time.Time }

// between draws a time from a span.
func (c *cluster) between(s span) time.Duration { return s.least + c.upTo(s.most-s.least+1) - 1 }

// planBeat draws the next stall of a process, which begins after it has run for this long.
func (c *cluster) planBeat(p *process, runs time.Duration) {
	begin := time.Now().Add(runs)
	p.beat.Store(&beat{begin, begin.Add(c.between(p.rhythm.stalls))})
}

// untilRhythm returns the time until a rhythm stalls or resumes a process. A step ends then.
func (c *cluster) untilRhythm() time.Duration {
	until := unbounded
	for _, p := range c.running() {
		switch {
		case p.rhythm == nil:
		case p.stalled():
			until = min(until, time.Until(p.resumes))
		default:
			until = min(until, time.Until(p.beat.Load().begin))
		}
	}
	return max(until, 1)
}

// keepRhythms begins the stalls that are due, and plans the next after each.
func (c *cluster) keepRhythms() {
	now := time.Now()
	for _, p := range c.running() {
		switch b := p.beat.Load(); {
		case p.rhythm == nil, p.stalled():
		case !now.Before(b.end):
			c.planBeat(p, c.between(p.rhythm.runs))
		case !now.Before(b.begin):
			p.stall(b.end.Sub(now))
		}
	}
}

// endRhythms lets the present stalls be the last ones.
func (c *cluster) endRhythms() {
	for _, p := range c.running() {
		p.rhythm = nil
		p.beat.Store(nil)
	}
}

// ranSince reports whether a process has neither stalled nor ended since t.
func (p *process) ranSince(t time.Time) bool {
	return p.machine.process == p && !p.stalled() && !p.lastStall.After(t)
}

// A stallingPeers stops the clock of the calls of a process while its rhythm stalls it. A real process notices a stall by its
// late timers, and gives its calls the time back. Here timers fire on time, so it would open the breakers of healthy peers.
type stallingPeers struct {
	*peer.Pool
	process *process
}

func (s stallingPeers) Take(ctx context.Context, within time.Duration, to node.Peer, takes []bucket.Take, outs []bucket.Outcome) {
	s.process.forwards.note(to.Boot, takes)
	if b := s.process.beat.Load(); b != nil && time.Until(b.begin) < within {
		within += max(min(time.Until(b.end), b.end.Sub(b.begin)), 0)
	}
	s.Pool.Take(ctx, within, to, takes, outs)
	if s.process.beat.Load() != nil {
		s.process.awaitResume()
	}
}
