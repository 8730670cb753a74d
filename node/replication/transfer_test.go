package replication

import (
	"log/slog"
	"slices"
	"testing"
	"testing/synctest"
	"time"

	"github.com/tokenring/tokenring/bucket"
	"github.com/tokenring/tokenring/node/members"
	"github.com/tokenring/tokenring/node/ownership"
)

// A claim that is repeated does not wait behind the replicas that its earlier attempts asked for.
func TestRepeatedFetchReplacesTheQueuedOne(t *testing.T) {
	const claimant = 2
	k := New(Config{ID: "a", Boot: 1, Buckets: bucket.New(bucket.Config{Shards: 3, Passive: true}), Logger: slog.New(slog.DiscardHandler)})
	box := &outbox{boot: claimant, fetches: map[int]*export{}}
	k.outboxes[claimant] = box
	sent := func(claims ...uint64) (numbers []uint64) {
		for _, claim := range claims {
			for i := range 3 {
				k.export(ownership.Export{To: claimant, Partition: i, Number: claim})
			}
		}
		env, _ := k.nextMessage(box)
		for _, c := range env.note.Chunks {
			numbers = append(numbers, c.Number)
		}
		return numbers
	}
	if got := sent(1, 2, 3); !slices.Equal(got, []uint64{3, 3, 3}) {
		t.Errorf("replicas were sent for claims %v, want each partition once for claim 3", got)
	}
	if got := sent(4); !slices.Equal(got, []uint64{4, 4, 4}) {
		t.Errorf("then they were sent for claims %v, want each once for claim 4", got)
	}
}

// A node that owns a partition itself ignores a full sync. Once it has given the partition up, it asks for another one.
func TestIgnoredPassIsRequestedAgain(t *testing.T) {
	const owner = 2
	k := New(Config{ID: "a", Boot: 1, Buckets: bucket.New(bucket.Config{Shards: 1, Passive: true, MaxGap: time.Hour}), Logger: slog.New(slog.DiscardHandler)})
	k.SetView(members.View{{ID: "a", Boot: 1, State: members.Active, Self: true, Cleared: true}})
	k.Missed(0, ownership.Epoch{})
	from, newer := &inbound{boot: owner, ignored: map[int]bool{}}, ownership.Epoch{Counter: 8, Boot: owner}
	fullSync := Note{Chunks: []Chunk{{Kind: Copied, Epoch: newer, Start: true, End: true}}}
	lost := func() []int { return k.acknowledgement(from, 1, Note{Message: ownership.Beat{}}).Lost }

	k.handleMessage(from, Note{Message: ownership.Hello{Members: []ownership.Member{{ID: "b", Boot: owner}}}})
	k.handleMessage(from, fullSync)
	k.handleMessage(from, Note{Message: ownership.Announce{Held: []ownership.Holding{{Epoch: newer}}}})
	if got := lost(); !slices.Equal(got, []int{0}) {
		t.Errorf("passes are requested for %v, want the ignored partition", got)
	}
	if k.handleMessage(from, fullSync); len(lost()) > 0 {
		t.Error("a pass is still requested after it has arrived")
	}
}

func TestTransferResumesSoonAfterADelayedMessage(t *testing.T) {
	for took, pause := range map[time.Duration]time.Duration{10 * time.Millisecond: 30 * time.Millisecond, 8 * time.Second: time.Second} {
		synctest.Test(t, func(t *testing.T) {
			k := newTimed(1, 0)
			time.Sleep(time.Second)
			box := &outbox{boot: 2, syncsInFlight: 1, inFlight: []envelope{{number: 1, syncSentAt: k.now()}}}
			time.Sleep(took)
			k.handleAck(box, Heard{Notes: 1})
			if got := box.nextSyncAt - k.now(); got != pause {
				t.Errorf("after a message that took %v, the transfer pauses for %v, want %v", took, got, pause)
			}
		})
	}
}
