package replication

import (
	"time"

	"github.com/tokenring/tokenring/node/ownership"
)

// An idle node spends most of its processor time on waking up. So its clocks slow down when nothing goes on:
// the machine ticks more rarely, and nothing wakes up to send changes while there are none.

const (
	tickEvery   = 20 * time.Millisecond
	restingTick = 100 * time.Millisecond // a fifth of MaxGap
	// The machine rests so long after the last event. All that it waits for without an event is shorter.
	restAfter = 5 * time.Second
)

// runClock ticks the machine until Close.
func (k *Keeper) runClock() {
	for {
		timer := time.NewTimer(k.pause())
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

// pause returns the time until the next tick.
func (k *Keeper) pause() time.Duration {
	k.mu.Lock()
	defer k.mu.Unlock()
	k.resting = !k.machine.Busy() && k.now()-k.stirred > restAfter
	if k.resting {
		return restingTick
	}
	return tickEvery
}

// wake ends the rest of the machine's clock. The lock is held.
func (k *Keeper) wake() {
	k.stirred = k.now()
	if k.resting {
		k.resting = false
		select {
		case k.woken <- struct{}{}:
		default:
		}
	}
}

// tick lets the machine know what time it is.
func (k *Keeper) tick() {
	k.mu.Lock()
	defer k.mu.Unlock()
	k.carryOut(func() []ownership.Effect {
		k.ownershipLog.flushIfQuiet()
		k.advisor.advise()
		k.buckets.ExpectSurplus(k.machine.InSmallZone())
		k.daytime.tick(k.machine.Nodes(), k.accountant.quotas.hasHadBuckets)
		k.accountant.recordClockJump()
		effects := k.machine.Tick(k.now())
		sendsHeartbeats := len(effects) > 0 && onlyBeats(effects)
		if sendsHeartbeats || k.accountant.isStatusDue() {
			k.accountant.updateStatus()
		}
		if !onlyBeats(effects) {
			k.wake()
		}
		return effects
	})
}

func onlyBeats(effects []ownership.Effect) bool {
	for _, e := range effects {
		if s, ok := e.(ownership.Send); !ok || s.Message != (ownership.Beat{}) {
			return false
		}
	}
	return true
}

// remind has changes sent to replicas every copyEvery, until Close.
func (k *Keeper) remind() {
	for k.buckets.AwaitChange(k.stop) {
		select {
		case <-k.stop:
			return
		case <-time.After(copyEvery):
		}
		k.mu.Lock()
		for _, box := range k.boxes {
			box.due, box.lined = true, 0
			box.poke()
		}
		k.mu.Unlock()
	}
}
