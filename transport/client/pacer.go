package client

import (
	"sync"
	"time"
)

// mostPaced bounds the buckets that a pacer remembers.
const mostPaced = 4096

// A pacer delays waiters while a failure policy allows everything. A worker's loop relies on Wait to block, and would
// otherwise run at full speed for as long as the failure lasts.
type pacer struct {
	mu      sync.Mutex
	buckets map[rateID]*lastSeen
}

// lastSeen is what the answers have shown of a bucket.
type lastSeen struct {
	burst int64         // 0 if the rate is not known; -1 if nothing is denied
	fill  time.Duration // of an empty bucket, or Never
	full  time.Time     // when the bucket is full again
}

// learn remembers the rate and the level in an answer.
func (p *pacer) learn(id rateID, a *Answer) {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.update(id, a)
}

// reserve returns the wait for a check that a failure policy has allowed with this answer. If that is longer than left, it
// reserves nothing.
func (p *pacer) reserve(id rateID, a *Answer, cost int64, left time.Duration) (time.Duration, error) {
	p.mu.Lock()
	defer p.mu.Unlock()
	b := p.update(id, a)
	fill, worth := time.Second, time.Second // one call per second
	switch {
	case b.burst < 0:
		return 0, nil
	case b.burst > 0 && cost > b.burst:
		return 0, hopeless(&Answer{Limit: a.Limit, Burst: b.burst}, cost, Never, left)
	case b.burst > 0 && b.fill > 0:
		fill, worth = b.fill, time.Duration(float64(b.fill)/float64(b.burst)*float64(cost))
	}
	now := time.Now()
	untilFull := max(b.full.Sub(now), 0) + worth
	wait := max(untilFull-fill, 0)
	if err := hopeless(a, cost, wait, left); err != nil {
		return 0, err
	}
	b.full = now.Add(untilFull)
	return wait, nil
}

// update is learn for a caller that holds the lock.
func (p *pacer) update(id rateID, a *Answer) *lastSeen {
	b := p.buckets[id]
	if b == nil {
		if p.buckets == nil {
			p.buckets = map[rateID]*lastSeen{}
		}
		for other := range p.buckets { // forgets a random one
			if len(p.buckets) < mostPaced {
				break
			}
			delete(p.buckets, other)
		}
		b = new(lastSeen)
		p.buckets[id] = b
	}
	switch {
	case a.Node == "": // from Config.OnFailure
	case a.ShadowDenied:
		b.burst = -1
	case a.Degraded || a.FillTime <= 0:
		b.burst, b.fill = a.Burst, a.FillTime
	default:
		*b = lastSeen{a.Burst, a.FillTime, time.Now().Add(a.ResetAfter)}
	}
	return b
}
