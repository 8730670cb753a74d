package replication

import (
	"log/slog"
	"testing"
	"testing/synctest"
	"time"

	"github.com/tokenring/tokenring/bucket"
	"github.com/tokenring/tokenring/node/members"
	"github.com/tokenring/tokenring/node/ownership"
	"github.com/tokenring/tokenring/ring"
	"github.com/tokenring/tokenring/test/support/wait"
)

// A stash arrives in two parts, and the receiver becomes the owner between them. Both parts count.
func TestHolderBetweenPartsOfAStash(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		const partition, other = 7, 2
		buckets := bucket.New(bucket.Config{Shards: ring.Partitions, Passive: true, MaxGap: MaxGap})
		k := New(Config{ID: "a", Boot: 1, Buckets: buckets, OnState: func(State) {}, Logger: slog.New(slog.DiscardHandler)})
		part := func(key string, end bool) {
			l, err := bucket.NewLimit(0, 0, 20)
			if err != nil {
				t.Fatal(err)
			}
			k.mu.Lock()
			defer k.mu.Unlock()
			k.receiveStash(other, &Chunk{Kind: Merged, Partition: partition, End: end, States: []bucket.State{{Name: "api", Key: key, Limit: l, Deficit: 5}}})
		}
		part("first", false)
		k.SetView(members.View{{ID: "a", Boot: 1, State: members.Active, Self: true, Cleared: true}})
		wait.For(t, 10*time.Second, "this node to hold the partition", func() bool {
			k.tick()
			return k.Places()[partition].Role == ownership.Holds
		})
		hello := ownership.Hello{Members: []ownership.Member{{ID: "b", Boot: other, State: ownership.Joining}}}
		k.event(func() []ownership.Effect { return k.machine.Hear(k.now(), other, hello) })
		part("second", true)
		if held := buckets.Len(partition); held != 2 {
			t.Errorf("%d buckets are merged, want 2", held)
		}
	})
}
