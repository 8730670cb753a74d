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

// olderNodes has the state that is needed only for peers before v0.3.0 (protocol.Ledgers). They send the replicas on their disks
// only on request, and their merge can revive released leases and count usage twice. The keeper's lock guards it.
type olderNodes struct {
	boots    map[uint64]bool // boot IDs of such peers
	forked   map[int]bool    // partitions that this node claimed while another node may have had newer usage
	diverged map[int]bool    // partitions whose buckets set aside for merging have new usage, not only dropped replicas
}

func newOlderNodes() olderNodes { return olderNodes{map[uint64]bool{}, map[int]bool{}, map[int]bool{}} }

func (o *olderNodes) setView(v members.View) {
	clear(o.boots)
	for _, m := range v[1:] {
		if m.Protocol < protocol.Ledgers {
			o.boots[m.Boot] = true
		}
	}
}

// withholds reports whether a partition's stash (its buckets set aside for merging) must not go to a peer: the peer is an older
// node, which could count usage twice, and the stash has only backups of dropped replicas.
func (o *olderNodes) withholds(partition int, boot uint64) bool {
	return o.boots[boot] && !o.diverged[partition]
}

// markAsCommon makes an older node merge a chunk by taking the larger usage of each bucket instead of the sum. It marks all usage
// as already known to both nodes (Common). It sets Fork, the epoch in which they diverged, so high that the older node trusts that
// mark over its own record. Newer nodes ignore both fields.
func markAsCommon(c *Chunk) {
	c.Fork = ownership.Epoch{Counter: 1 << 61}
	for i := range c.States {
		if st := &c.States[i]; !st.Limit.HasLeases() {
			st.Common = st.Deficit
		}
	}
}

// recallFrom requests a peer's replicas of the partitions that this node may have claimed without their latest usage.
func (k *Keeper) recallFrom(boot uint64) {
	if parts := slices.Sorted(maps.Keys(k.older.forked)); len(parts) > 0 {
		k.send(ownership.Send{To: boot, Message: ownership.Fetch{Claim: ownership.Recall, Parts: parts}})
	}
}

// mayRepeatBuckets reports whether a saved partition may have the same bucket twice, and so has to be merged into the store. Older
// releases, recognized by an unset Writer, saved the buckets that awaited merging beside the live ones.
func mayRepeatBuckets(saved *datadir.Partition) bool {
	lacksWriter := func(st bucket.State) bool { return st.Writer == 0 }
	return saved.Version.Seq == ownerSeq && slices.ContainsFunc(saved.Buckets, lacksWriter)
}

// labelUnknownWriters gives a writer (the id of the owner that counted the usage) to the buckets that an older release has saved
// without one. The id stands for all owners that began before the save, since no later usage can be included.
func labelUnknownWriters(saved *datadir.Partition, clock *bucket.Clock) {
	unknown := bucket.WritersUntil(clock.Machine().Add(-saved.Age))
	for i := range saved.Buckets {
		saved.Buckets[i].Writer = cmp.Or(saved.Buckets[i].Writer, unknown)
	}
}
