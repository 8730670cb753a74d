package replication

import (
	"cmp"
	"maps"
	"slices"

	"github.com/tokenring/tokenring/bucket"
	"github.com/tokenring/tokenring/node/datadir"
	"github.com/tokenring/tokenring/node/members"
	"github.com/tokenring/tokenring/node/ownership"
	"github.com/tokenring/tokenring/node/protocol"
)

// older has what only nodes before protocol.Ledgers need. They send what is on their disks only on request, and their
// merge would revive released leases and count usage twice. The keeper's lock guards it.
type older struct {
	boots    map[uint64]bool // of such nodes
	forked   map[int]bool    // partitions that were claimed while another node may have had more
	diverged map[int]bool    // partitions whose stash has more than retired replicas
}

func newOlder() older { return older{map[uint64]bool{}, map[int]bool{}, map[int]bool{}} }

func (o *older) setView(v members.View) {
	clear(o.boots)
	for _, m := range v[1:] {
		if m.Protocol < protocol.Ledgers {
			o.boots[m.Boot] = true
		}
	}
}

// withholds reports whether the stash of a partition would do more harm than good at a node.
func (o *older) withholds(partition int, boot uint64) bool {
	return o.boots[boot] && !o.diverged[partition]
}

// markAsCommon makes an older node take the maximum of its buckets and those of a stash. It believes the common part
// of the later fork. Other nodes ignore both fields.
func markAsCommon(c *Chunk) {
	c.Fork = ownership.Epoch{Counter: 1 << 61}
	for i := range c.States {
		if st := &c.States[i]; !st.Limit.HasLeases() {
			st.Common = st.Deficit
		}
	}
}

// recallFrom asks a node for replicas that it has kept, of the partitions whose history has a fork.
func (k *Keeper) recallFrom(boot uint64) {
	if parts := slices.Sorted(maps.Keys(k.older.forked)); len(parts) > 0 {
		k.send(ownership.Send{To: boot, Message: ownership.Fetch{Claim: ownership.Recall, Parts: parts}})
	}
}

// mayRepeatBuckets reports whether a saved partition may have the same bucket twice, and so has to be merged into the
// store. An older release, whose buckets name no writer, saved the stash of an owned partition beside its buckets.
func mayRepeatBuckets(saved *datadir.Partition) bool {
	lacksWriter := func(st bucket.State) bool { return st.Writer == 0 }
	return saved.Version.Seq == ownerSeq && slices.ContainsFunc(saved.Buckets, lacksWriter)
}

// labelUnknownWriters gives a writer (the id of the owner that counted the usage) to the buckets that an older release
// has saved without one. It stands for all writers that began before the save, since no later usage can be included.
func labelUnknownWriters(saved *datadir.Partition, clock *bucket.Clock) {
	unknown := bucket.WritersUntil(clock.Machine().Add(-saved.Age))
	for i := range saved.Buckets {
		saved.Buckets[i].Writer = cmp.Or(saved.Buckets[i].Writer, unknown)
	}
}
