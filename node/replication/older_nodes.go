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
	diverged map[int]bool    // partitions whose stash has new usage, and not only backups of dropped replicas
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

// withholds reports whether a partition's stash must not go to a peer: the peer is an older node, which could count
// usage twice, and the stash has only backups of dropped replicas.
func (o *olderNodes) withholds(partition int, boot uint64) bool {
	return o.boots[boot] && !o.diverged[partition]
}

// markAsCommon makes an older node merge a stash by taking the larger usage of each bucket instead of the sum. It marks all usage
// as common to both sides, with a Fork so high that the node prefers that to its own record. Newer nodes ignore Common and Fork.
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
