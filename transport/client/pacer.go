package client

import (
	"cmp"
	"fmt"
	"sync"
	"time"
)

// mostPaced bounds the buckets that a pacer remembers.
const mostPaced = 4096

// A pacer rate-limits calls of Wait locally while the client or a node fails open. A worker's loop relies on Wait to
// block, and would otherwise run at full speed for as long as the failure lasts.
type pacer struct {
	mu      sync.Mutex
	buckets map[rateID]*lastSeen
}

// lastSeen is the client's estimate of a bucket, from the latest responses of the nodes.
type lastSeen struct {
	burst int64         // tokens in a full bucket; 0 if unknown; -1 if the key is unlimited or the limit is not enforced
	fill  time.Duration // time to refill an empty bucket, or Never
	full  time.Time     // when the bucket is full again
	site  string        // the limit's colocate_with, or else its name; only limits with the same site can reserve together
}

// learn records how fast each bucket in an answer refills, and how full it is.
func (p *pacer) learn(c *Check, a *Answer) {
	p.mu.Lock()
	defer p.mu.Unlock()
	for i, part := range c.partsOf(a) {
		p.update(c.rateAt(i), &part)
	}
}

// terms returns the latest parameters of some buckets as a text.
func (p *pacer) terms(ids []rateID) (text string) {
	p.mu.Lock()
	defer p.mu.Unlock()
	for _, id := range ids {
		if b := p.buckets[id]; b != nil {
			text += fmt.Sprintln(b.burst, b.fill)
		}
	}
	return text
}

// isPossible reports whether earlier answers show that a check can be allowed: its limits are colocated, and no cost exceeds
// a burst.
func (p *pacer) isPossible(c *Check) bool {
	p.mu.Lock()
	defer p.mu.Unlock()
	first := p.buckets[c.rateAt(0)]
	for i := range c.size() {
		b := p.buckets[c.rateAt(i)]
		if b == nil || b.site != first.site || c.keyAt(i) != c.keyAt(0) {
			return false
		}
		if b.burst >= 0 && c.costAt(i) > b.burst {
			return false
		}
	}
	return true
}

// reserve paces a check that a failure policy has allowed: it sets a.Wait to the time until every limit has the tokens.
// If that is longer than left, it reserves nothing and turns a into a denial.
func (p *pacer) reserve(c *Check, a *Answer, known *pauses, left time.Duration) {
	p.mu.Lock()
	defer p.mu.Unlock()
	type charge struct {
		bucket *lastSeen
		worth  time.Duration
	}
	var charges []charge
	now, wait := time.Now(), a.Wait
	for i, part := range c.partsOf(a) {
		b, cost := p.update(c.rateAt(i), &part), c.costAt(i)
		if cost == 0 {
			continue
		}
		if b.burst > 0 && cost > b.burst {
			a.deny(c.limitAt(i), b.burst, Never)
			return
		}
		pauseEnd := known.endOf(c.bucketAt(i))
		own := pauseEnd.Sub(now)
		failsOpen := part.Degraded && part.Wait == 0
		if failsOpen && b.burst >= 0 {
			b.resumeAt(pauseEnd)
			fill, worth := b.timesOf(cost)
			own = max(own, max(b.full.Sub(now), 0)+worth-fill)
			charges = append(charges, charge{b, worth})
		}
		if own > wait {
			wait = own
			if wait > max(left, 0) {
				a.deny(c.limitAt(i), b.burst, wait)
				return
			}
		}
	}
	// Each bucket is charged as of the end of the wait. Otherwise it would refill during the wait, and allow a second burst.
	for _, charged := range charges {
		charged.bucket.full = later(charged.bucket.full, now.Add(wait)).Add(charged.worth)
	}
	a.Wait = wait
}

func (a *Answer) deny(limit string, burst int64, retry time.Duration) {
	a.Allowed, a.Wait = false, 0
	a.Limit, a.Burst, a.RetryAfter = limit, burst, retry
}

// timesOf returns how long it takes to refill the whole bucket, and to refill cost tokens.
func (b *lastSeen) timesOf(cost int64) (fill, worth time.Duration) {
	if b.burst <= 0 || b.fill <= 0 {
		return time.Second, time.Second // no refill rate is known, so pace at one call per second
	}
	return b.fill, time.Duration(float64(b.fill) / float64(b.burst) * float64(cost))
}

// resumeAt drains the bucket so that it has at most one token when a pause ends, as the key's owner does.
func (b *lastSeen) resumeAt(pauseEnd time.Time) {
	fill, token := b.timesOf(1)
	b.full = later(b.full, pauseEnd.Add(fill-token))
}

// update remembers the answer of one limit. The caller holds the lock.
func (p *pacer) update(id rateID, a *Answer) *lastSeen {
	b := p.buckets[id]
	if b == nil {
		if p.buckets == nil {
			p.buckets = map[rateID]*lastSeen{}
		}
		makeRoom(p.buckets, mostPaced)
		b = new(lastSeen)
		p.buckets[id] = b
	}
	if a.Node == "" { // the answer comes from Config.OnFailure, and says nothing about the bucket
		return b
	}
	b.site = cmp.Or(a.colocateWith, id.limit)
	switch {
	case a.ShadowDenied:
		b.burst = -1
	case a.Degraded || a.FillTime <= 0:
		b.burst, b.fill = a.Burst, a.FillTime
	default:
		b.burst, b.fill = a.Burst, a.FillTime
		b.full = time.Now().Add(a.ResetAfter)
	}
	return b
}
