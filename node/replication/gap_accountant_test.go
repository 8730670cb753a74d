package replication

import (
	"testing"
	"testing/synctest"
	"time"

	"github.com/tokenring/tokenring/bucket"
	"github.com/tokenring/tokenring/node/datadir"
	"github.com/tokenring/tokenring/node/internal/gaps"
	"github.com/tokenring/tokenring/node/members"
	"github.com/tokenring/tokenring/node/ownership"
	"github.com/tokenring/tokenring/node/usage"
)

// A node saves its status while it owes billed usage, crashes before the next save, and starts again with its disk.
func TestOldDebtsOnDiskMakeReportsIncomplete(t *testing.T) {
	for age, want := range map[time.Duration]usage.Reason{500 * time.Millisecond: usage.Crash, 1400 * time.Millisecond: usage.Lost} {
		synctest.Test(t, func(t *testing.T) {
			first := newTimed(1, 0)
			debts := []bucket.Omission{{Name: "api", Reason: string(usage.Pending), From: time.Now().UnixNano()}}
			first.accountant.unbilled = func() []bucket.Omission { return debts }
			time.Sleep(age)
			debts = append(debts, bucket.Omission{Name: "other", Reason: string(usage.Pending), From: time.Now().UnixNano()})
			head, _ := first.persister.currentHead(0)

			time.Sleep(time.Minute)
			next := newTimed(2, 0)
			next.Await(datadir.Head{Notes: head.Notes})
			next.accountant.updateStatus()
			if got := next.Gaps(t.Context(), usage.Scope{Limit: "api"}); len(got) != 1 || got[0].Reason != want {
				t.Errorf("a debt of the age %v leaves the gaps %+v, want one with the reason %s", age, got, want)
			}
		})
	}
}

// Other nodes may have taken over during the stall, without the usage that this node has allowed last.
func TestOwnerIsPendingAfterAStall(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		k := newTimed(1, 0)
		k.SetView(members.View{{ID: "a", Boot: 1, State: members.Active, Self: true, Cleared: true}})
		k.Missed(0, ownership.Epoch{})
		expect := func(when string, pending bool) {
			var s gaps.Status
			k.accountant.addCustody(&s)
			if s.Partitions != 1 || s.Pending != pending {
				t.Errorf("%s, the status is %+v, want one partition and pending %t", when, s, pending)
			}
		}
		expect("before the stall", false)
		k.applyEffects(k.machine.Stopped(k.now()))
		expect("after the stall", true)
		time.Sleep(time.Second)
		k.applyEffects(k.machine.Tick(k.now()))
		expect("after it has resumed", false)
	})
}
