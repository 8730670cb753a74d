// Package ring computes placement: which node of the cluster should own each partition. Every node computes it for itself.
//
// A partition is one of 4093 slices of all keys. The hash of a limit's name and a key says which. A Placement maps each
// partition to a member of the cluster. It depends only on the set of member ids, so all nodes that know the same
// members compute the same table without coordination.
//
//	(limit, key) ── Partition ──> 0..4092 ── Placement.Owner ──> member id
//
// The table comes from consistent hashing with bounded loads (github.com/buraksezer/consistent). When a
// member joins or leaves, hardly more partitions move than must, and all members have about the same number.
//
// A Placement never changes. A Placer makes one after another: it keeps the hash ring and only adds and removes members, since it
// takes seconds to build a large ring anew. Without returns the placement that would follow if a member left.
//
// Redis Cluster clients choose a node by a key's hash slot, which is unrelated to the partition hash. So buckets whose limit name
// begins with SlotPrefix get their partition from the slot instead. The prefix keeps existing buckets in their partitions.
//
// All nodes must agree on how placement is computed. Fingerprint is a digest of everything that goes into it
// besides the members. Nodes compare it when they meet.
//
// # Chosen keys
//
// All nodes, including new ones, must find the same partition for a key, so the hash has no secret seed. A client that may choose
// its keys can therefore aim many of them at one partition. Clients whose key is their address cannot. The attack gains little:
//
//   - One node decides all these checks under one lock, as it does for a single busy key. Three nodes on one
//     machine answer at least as many of them as of checks for keys of all partitions.
//   - If a million such buckets lie in one partition, it slows down one in 4093 of the checks of other
//     clients. They may wait for 0.1 s when the shard grows, and for 5 ms every 20 s when it is swept.
//   - Clients cannot choose where buckets lie within a partition: see package bucket.
//
// Stability: this package is a building block of Tokenring. Its exported names keep working, but most programs should start with
// [github.com/tokenring/tokenring/transport/client] to call a cluster, or [github.com/tokenring/tokenring/transport/embedded] to run a node.
package ring

import (
	"fmt"
	"slices"
	"strings"

	"github.com/buraksezer/consistent"
	"github.com/cespare/xxhash/v2"
)

// Partitions is how many slices all keys are divided into. It is a prime, and large enough for several
// hundred members to get nearly equal shares.
const Partitions = 4093

const (
	virtualNodes = 100  // points of a member on the hash ring
	maxLoad      = 1.25 // most partitions of a member, as a multiple of the average
	algorithm    = "consistent/1.0.0 xxhash64"
)

// Fingerprint returns the same number on two nodes exactly when they compute placement in the same way.
func Fingerprint() uint64 {
	return xxhash.Sum64String(fmt.Sprintf("%d %d %g %s", Partitions, virtualNodes, maxLoad, algorithm))
}

// Partition returns the partition of the bucket that belongs to a limit and a key.
func Partition(limit, key string) int {
	if strings.HasPrefix(limit, SlotPrefix) {
		return OfSlot(Slot(key))
	}
	var space [128]byte
	id := append(space[:0], limit...)
	id = append(id, 0)
	id = append(id, key...)
	return int(xxhash.Sum64(id) % Partitions)
}

// A Placement says for every partition which member should own it. It never changes.
type Placement struct {
	members []string // sorted
	owners  [Partitions]int16
}

// Members returns the sorted ids of the members. The caller must not change the slice.
func (p *Placement) Members() []string { return p.members }

// Owner returns which member should own a partition, as an index into Members, or -1 without members.
func (p *Placement) Owner(partition int) int { return int(p.owners[partition]) }

// Count returns how many partitions a member has, given its index in Members.
func (p *Placement) Count(member int) int {
	n := 0
	for _, owner := range p.owners {
		if int(owner) == member {
			n++
		}
	}
	return n
}

type member string

func (m member) String() string { return string(m) }

type hasher struct{}

func (hasher) Sum64(b []byte) uint64 { return xxhash.Sum64(b) }

// A Placer makes placements one after another. Only one goroutine may use it.
type Placer struct {
	ring    *consistent.Consistent
	members []string // the members on the ring, sorted
}

// NewPlacer returns a placer without members.
func NewPlacer() *Placer {
	return &Placer{ring: consistent.New(nil, consistent.Config{
		Hasher:            hasher{},
		PartitionCount:    Partitions,
		ReplicationFactor: virtualNodes,
		Load:              maxLoad,
	})}
}

// MaxMembers is how many members a placement can have.
const MaxMembers = 1 << 14

// Place returns the placement for a set of ids. Their order does not matter, and repeated ids count once.
// Beyond MaxMembers the greatest ids are left out.
func (p *Placer) Place(ids []string) *Placement {
	want := slices.Compact(slices.Sorted(slices.Values(ids)))
	want = want[:min(len(want), MaxMembers)]
	for _, id := range p.members {
		if _, stays := slices.BinarySearch(want, id); !stays {
			p.ring.Remove(id)
		}
	}
	for _, id := range want {
		p.ring.Add(member(id)) // does nothing for a member that is on the ring already
	}
	p.members = want
	return p.table()
}

// Without returns the placement for the members of the last Place except the one with this id.
func (p *Placer) Without(id string) *Placement {
	all := p.members
	i, ok := slices.BinarySearch(all, id)
	if !ok {
		return p.table()
	}
	without := p.Place(slices.Delete(slices.Clone(all), i, i+1))
	p.ring.Add(member(id))
	p.members = all
	return without
}

func (p *Placer) table() *Placement {
	t := &Placement{members: p.members}
	position := make(map[string]int16, len(p.members))
	for i, id := range p.members {
		position[id] = int16(i)
	}
	for part := range t.owners {
		if owner := p.ring.GetPartitionOwner(part); owner != nil {
			t.owners[part] = position[owner.String()]
		} else {
			t.owners[part] = -1
		}
	}
	return t
}

// Moved returns how many partitions have different owners in two placements.
func Moved(from, to *Placement) int {
	n := 0
	for part := range Partitions {
		if from.ownerID(part) != to.ownerID(part) {
			n++
		}
	}
	return n
}

func (p *Placement) ownerID(part int) string {
	if i := p.owners[part]; i >= 0 {
		return p.members[i]
	}
	return ""
}
