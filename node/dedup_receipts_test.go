package node

import (
	"context"
	"slices"
	"testing"
	"testing/synctest"
	"time"

	"github.com/tokenring/tokenring/bucket"
	"github.com/tokenring/tokenring/node/internal/dedup"
	"github.com/tokenring/tokenring/node/limits"
	"github.com/tokenring/tokenring/node/ownership"
	"github.com/tokenring/tokenring/ring"
	"github.com/tokenring/tokenring/test/support/decisions"
)

func TestReceipts(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		n := cluster(t, Config{Peers: newPeers()})
		l := n.limits.Load().Resolve("api", "k").Limit
		send := func(stream uint64, seqs ...uint64) bucket.Outcome {
			takes, outs := make([]bucket.Take, len(seqs)), make([]bucket.Outcome, len(seqs))
			for i, seq := range seqs {
				takes[i] = bucket.Take{Name: "api", Key: "k", Limit: l, Cost: 1, ID: bucket.OpID{Stream: stream, Seq: seq}}
			}
			n.Take(t.Context(), takes, outs)
			return outs[len(outs)-1]
		}
		if got := send(1, 5, 0, 5, 4, 5); !got.Allowed || got.Remaining != 17 {
			t.Errorf("one id three times in a message: %+v, want 17 remaining", got)
		}
		if got := send(2, 5); got.Remaining != 16 {
			t.Errorf("the same number in another stream: %+v, want 16 remaining", got)
		}
		if got := send(1, 5+dedup.Remembered, 5); got.Err != errForgotten {
			t.Errorf("an id beyond the window: %+v", got)
		}
	})
}

// An owed charge uses the excess of a refund once, however often it arrives.
func TestRepeatUsesAnExcessRefundOnce(t *testing.T) {
	l, _ := bucket.LimitOf("quota month UTC", 0, 0, 1000)
	for name, attempts := range decisions.Repeats() {
		synctest.Test(t, func(t *testing.T) {
			time.Sleep(time.Hour) // so that the charges are of this period
			n := cluster(t, Config{Peers: newPeers()})
			n.config.Store.(memoryStore).buckets.Claim(ring.Partition("repeats", name))
			for i, a := range attempts {
				time.Sleep(time.Second)
				take, outs := a.Take(name, l), make([]bucket.Outcome, 2)
				n.Take(t.Context(), []bucket.Take{take, peekOf(take)}, outs)
				if outs[0].Err != nil || outs[1].Used != a.Used {
					t.Errorf("%s, attempt %d: %d used, %v, want %d", name, i, outs[1].Used, outs[0].Err, a.Used)
				}
			}
		})
	}
}

// The connection to an owner ends after it has applied a take and passed it on to the next owner.
func TestQuotaIsNotTakenAgainAtTheNextOwner(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		p := newPeers()
		n := cluster(t, Config{Peers: p}, "b")
		key := keyOf(t, n, "daily", "b")
		p.set("b", func(ctx context.Context, takes []bucket.Take, outs []bucket.Outcome) {
			n.config.Store.Take(ctx, takes[:1], outs)
			n.owners.(*holders).move(takes[0].Partition, ownership.Epoch{Counter: 9, Boot: n.config.Boot})
			setErr(outs, ErrLost)
		})
		check := Check{Limit: "daily", Key: key, Cost: 2}
		got := n.all(t.Context(), []Check{check, check})
		if !got[0].Degraded || !got[0].Allowed || got[1].Allowed {
			t.Errorf("%+v: want degraded answers that allow only what the 3 remaining tokens cover", got)
		}
		if a := n.one(t.Context(), Check{Limit: "daily", Key: key}); a.Used != 2 {
			t.Errorf("%d used, want 2", a.Used)
		}
	})
}

// The response to a take is lost, and its owner has given the partition up when the take is repeated.
func TestReceiptOfAFormerOwnerClaimsNoUsage(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		p, former := newPeers(), cluster(t, Config{Peers: newPeers()})
		n := cluster(t, Config{Peers: peersWithIDs{p}}, "b")
		p.set("b", func(ctx context.Context, takes []bucket.Take, outs []bucket.Outcome) {
			if former.Take(ctx, takes, outs); !takes[0].Repeat {
				former.config.Store.(memoryStore).buckets.Release(takes[0].Partition)
				former.owners.(*holders).move(takes[0].Partition, ownership.Epoch{Counter: 9, Boot: bootOf("c")})
				setErr(outs, ErrLost)
			}
		})
		a := n.one(t.Context(), Check{Limit: "daily", Key: keyOf(t, n, "daily", "b"), Cost: 2})
		if !a.Allowed || !a.Degraded || a.Used != 0 || p.count("b") != 2 {
			t.Errorf("%+v after %d calls, want an allowed answer without figures after 2", a, p.count("b"))
		}
		if a.Period == 0 {
			t.Error("the answer names no period, so its refund could reach the next one")
		}
		if left := n.Settle(t.Context()); left != 0 || p.count("b") != 2 {
			t.Errorf("%d operations are owed after %d calls, although the take has counted", left, p.count("b"))
		}
	})
}

// Two nodes of one zone die a moment apart, and the second has just become the owner.
func TestRateCheckOutlivesTwoOwners(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		p := newPeers()
		n := cluster(t, Config{Peers: peersWithIDs{p}}, "b", "c")
		key := keyOf(t, n, "api", "b")
		for i, next := range []uint64{bootOf("c"), n.config.Boot} {
			p.set([]string{"b", "c"}[i], func(_ context.Context, takes []bucket.Take, outs []bucket.Outcome) {
				n.owners.(*holders).move(takes[0].Partition, ownership.Epoch{Counter: uint64(9 + i), Boot: next})
				setErr(outs, ErrLost)
			})
		}
		if a := n.one(t.Context(), Check{Limit: "api", Key: key, Cost: 1}); a.Degraded || a.Remaining != 19 || p.count("c") != 1 {
			t.Errorf("%+v after %d calls of the second owner, want the decision of the third", a, p.count("c"))
		}
	})
}

// The route points to another node for a moment, and then to the first one again.
func TestRateCheckKeepsItsIDForItsFirstOwner(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		p := newPeers()
		n := cluster(t, Config{Peers: peersWithIDs{p}}, "b", "c")
		var ids []bucket.OpID
		p.set("b", func(ctx context.Context, takes []bucket.Take, outs []bucket.Outcome) {
			if ids = append(ids, takes[0].ID); len(ids) == 1 {
				n.owners.(*holders).move(takes[0].Partition, ownership.Epoch{Counter: 9, Boot: bootOf("c")})
				setErr(outs, ErrLost)
			} else {
				n.config.Store.Take(ctx, takes, outs)
			}
		})
		p.set("c", failing(&MovedError{ownership.Epoch{Counter: 10, Boot: bootOf("b")}}))
		if a := n.one(t.Context(), Check{Limit: "api", Key: keyOf(t, n, "api", "b"), Cost: 1}); a.Degraded || len(ids) != 2 || ids[0] != ids[1] {
			t.Errorf("%+v after the ids %v, want the same id twice", a, ids)
		}
	})
}

func TestRepeatedLossesDoNotSpin(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		p := newPeers()
		n := cluster(t, Config{Peers: peersWithIDs{p}}, "b")
		p.set("b", failing(ErrLost))
		a := n.one(t.Context(), Check{Limit: "api", Key: keyOf(t, n, "api", "b"), Cost: 1})
		// Beside one call for each redial, there are the first two and the probes of the circuit breaker.
		if most := 2 + int(n.config.Budget/redialInterval+n.config.Budget/probeInterval); !a.Degraded || p.count("b") > most {
			t.Errorf("%+v after %d calls, want a degraded answer after at most %d", a, p.count("b"), most)
		}
	})
}

type peersWithIDs struct{ Peers }

func (peersWithIDs) Deduplicates() {}

// A node that stops waits for an owner that is unreachable for a moment, and no longer than it may.
func TestSettleWaitsForTheOwner(t *testing.T) {
	for outage, want := range map[time.Duration]int{2 * time.Second: 0, time.Minute: 1} {
		synctest.Test(t, func(t *testing.T) {
			p, back := newPeers(), time.Now().Add(outage)
			n := cluster(t, Config{Peers: p}, "b")
			p.set("b", func(ctx context.Context, takes []bucket.Take, outs []bucket.Outcome) {
				if setErr(outs, ErrDown); time.Now().After(back) {
					n.config.Store.Take(ctx, takes, outs)
				}
			})
			n.one(t.Context(), Check{Limit: "daily", Key: keyOf(t, n, "daily", "b"), Cost: 2, Charge: true})
			ctx, cancel := context.WithTimeout(t.Context(), 4*time.Second)
			defer cancel()
			if left := n.Settle(ctx); left != want {
				t.Errorf("%d operations are left after an outage of %v, want %d", left, outage, want)
			}
		})
	}
}

// A refund reaches the owner just after its charge has become owed. The charge is then on its way for less than the timeout, or
// for more, so that it is sent again.
func TestRefundOvertakesAChargeOnASlowLink(t *testing.T) {
	for _, delay := range []time.Duration{0, 500 * time.Millisecond, 1900 * time.Millisecond, 5 * time.Second} {
		synctest.Test(t, func(t *testing.T) {
			p := newPeers()
			debtor := cluster(t, Config{Peers: peersWithIDs{p}, Budget: 2 * time.Second}, "b")
			owner := cluster(t, Config{Budget: 2 * time.Second})
			key := keyOf(t, debtor, "daily", "b")
			time.Sleep(time.Hour) // so that the charge is of this period
			owner.config.Store.(memoryStore).buckets.Claim(ring.Partition("daily", key))
			p.set("b", failing(ErrDown))
			debtor.one(t.Context(), Check{Limit: "daily", Key: key, Cost: 5, Charge: true})
			time.Sleep(time.Millisecond)
			owner.one(t.Context(), Check{Limit: "daily", Key: key, Cost: -3})
			next := delay
			p.set("b", func(ctx context.Context, takes []bucket.Take, outs []bucket.Outcome) {
				if takes[0].Charge {
					time.Sleep(next)
					next = 0
				}
				if owner.Take(t.Context(), slices.Clone(takes), outs); ctx.Err() != nil {
					setErr(outs, ErrLate)
				}
			})
			time.Sleep(30 * time.Second)
			if a := owner.one(t.Context(), Check{Limit: "daily", Key: key}); a.Used != 2 || debtor.owed.Len() > 0 {
				t.Errorf("after a delay of %v: %d used and %d operations owed, want 2 and 0", delay, a.Used, debtor.owed.Len())
			}
		})
	}
}

// Owed charges are delivered as one sum, which is dated by the last of them.
func TestRefundOvertakesTheFirstOfSeveralCharges(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		p := newPeers()
		debtor, owner := cluster(t, Config{Peers: peersWithIDs{p}}, "b"), cluster(t, Config{})
		set, err := limits.Parse([]byte("limits: [{name: daily, quota: 100/day, keep_usage: 1d}]"), limits.Allow)
		if err != nil {
			t.Fatal(err)
		}
		debtor.SetLimits(set)
		owner.SetLimits(set)
		charge := Check{Limit: "daily", Key: keyOf(t, debtor, "daily", "b"), Cost: 5, Charge: true}
		time.Sleep(time.Hour) // so that the charges are of this period
		owner.config.Store.(memoryStore).buckets.Claim(ring.Partition("daily", charge.Key))
		p.set("b", failing(ErrDown))
		debtor.one(t.Context(), charge)
		owner.one(t.Context(), Check{Limit: "daily", Key: charge.Key, Cost: -3})
		time.Sleep(time.Second)
		debtor.one(t.Context(), charge)
		p.set("b", owner.Take)
		time.Sleep(30 * time.Second)
		if a := owner.one(t.Context(), Check{Limit: "daily", Key: charge.Key}); a.Used != 7 {
			t.Errorf("%d used, want 7", a.Used)
		}
	})
}
