package replication

import (
	"time"

	"github.com/tokenring/tokenring/node/ownership"
)

// An idle node spends most of its CPU time on waking up. So the state machine ticks less often while it has no events,
// and the flush loop sleeps until a bucket changes.

const (
	tickEvery     = 20 * time.Millisecond
	idleTickEvery = 100 * time.Millisecond // a fifth of MaxGap, so that an idle node does not seem to have stalled
	// idleAfter is how long after the last event the ticks slow down. The state machine's own timeouts are shorter.
	idleAfter = 5 * time.Second
)

// tickLoop ticks the state machine until Close.
func (k *Keeper) tickLoop() {
	for {
		timer := time.NewTimer(k.nextTickDelay())
		select {
		case <-k.stop:
			timer.Stop()
			return
		case <-k.woken:
			timer.Stop()
		case <-timer.C:
			if k.config.BeforeTick != nil {
				k.config.BeforeTick()
			}
			k.tick()
		}
	}
}

// nextTickDelay decides whether the node is idle, and returns the time until the next tick.
func (k *Keeper) nextTickDelay() time.Duration {
	k.mu.Lock()
	defer k.mu.Unlock()
	k.idle = !k.machine.Busy() && k.now()-k.lastEventAt > idleAfter
	if k.idle {
		return idleTickEvery
	}
	return tickEvery
}

// wake records activity, so that an idle node returns to the short tick interval. The keeper's lock must be held.
func (k *Keeper) wake() {
	k.lastEventAt = k.now()
	if k.idle {
		k.idle = false
		select {
		case k.woken <- struct{}{}:
		default:
		}
	}
}

// tick runs the periodic work: the state machine's timers, clock comparison, logging and the status for usage reports.
func (k *Keeper) tick() {
	k.mu.Lock()
	defer k.mu.Unlock()
	k.advance(func() []ownership.Effect {
		k.ownershipLog.flushIfQuiet()
		k.advisor.advise()
		k.buckets.ExpectSurplus(k.machine.InSmallZone())
		k.clockSync.tick(k.machine.Nodes(), k.accountant.quotas.hasHadBuckets)
		k.accountant.recordClockJump()
		effects := k.machine.Tick(k.now())
		sendsHeartbeats := len(effects) > 0 && onlyHeartbeats(effects)
		if sendsHeartbeats || k.accountant.isStatusDue() {
			k.accountant.updateStatus()
		}
		if !onlyHeartbeats(effects) {
			k.wake()
		}
		return effects
	})
}

func onlyHeartbeats(effects []ownership.Effect) bool {
	for _, e := range effects {
		if s, ok := e.(ownership.Send); !ok || s.Message != (ownership.Beat{}) {
			return false
		}
	}
	return true
}

// flushLoop makes the outboxes send changed buckets to their replicas, at most once per flushEvery, until Close.
func (k *Keeper) flushLoop() {
	for k.buckets.AwaitChange(k.stop) {
		select {
		case <-k.stop:
			return
		case <-time.After(flushEvery):
		}
		k.mu.Lock()
		for _, box := range k.outboxes {
			box.flushDue, box.switchedSize = true, 0
			box.notify()
		}
		k.mu.Unlock()
	}
}
