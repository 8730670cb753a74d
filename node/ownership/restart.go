package ownership

import (
	"slices"
	"strings"
	"time"
)

// A node can save its buckets to disk. After a restart it treats them as replicas, with the epochs that it knew. A node
// that takes over a partition always starts from the best replica, so after a full cluster restart each partition
// continues from the newest state that any node has saved.
//
// That works best if all nodes from before the restart are back, so a node waits up to restartWait for them before it
// takes over any partition. A node that comes later may have a newer replica than the one that the owner started from.
// It sends that replica to the owner for merging: see merge.go. A node of an older release does so only when the owner
// requests it with Recall.

// restartWait is how long a restarted node waits for the nodes that were in the cluster when it stopped.
const restartWait = 10 * time.Second

// Kept is the ownership state of a partition that a node saves to disk.
type Kept struct {
	Last    Epoch   // the newest epoch that the node knew of
	Version Version // version of the saved buckets, or zero if there are none
}

// Restore loads the saved state of a partition. It must be called before any event.
func (m *Machine) Restore(i int, k Kept) {
	p := &m.parts[i]
	p.latest = k.Last
	p.version = k.Version
	p.mayBeAhead = k.Version != Version{}
}

// rankReplica returns the version by which a member's replica is ranked when this node takes over a partition. Normally
// the former owner's snapshot on disk beats the snapshots of its replicas. But if the cluster has kept running, a live
// replica has followed that owner until it stopped, and the owner's snapshot can be much older, so it ranks last within
// its epoch.
//
// If this node has stepped down for a newer owner, it has set its own buckets aside, and merges them after any
// takeover. Only a replica of a later epoch can add usage to them, so only such a replica gets a rank, even if it is
// incomplete.
func (m *Machine) rankReplica(p *partition, v Version, boot uint64) Version {
	steppedDown := p.version.Epoch.Boot == m.self.Boot && p.version.Seq == 0
	if steppedDown && !v.Epoch.After(p.version.Epoch) {
		return Version{}
	}
	ownersSnapshot := v.Seq == ownerSeq && v.Epoch.Boot != boot
	if ownersSnapshot && (m.rejoined || m.members[v.Epoch.Boot] != nil) {
		v.Seq = 0
	}
	return v
}

// unfetchedLog returns the partition's last owner if that has restarted with its disk, but this node is taking the partition over
// from another replica. That replica may be from a snapshot older than the last owner's change log, so with Config.MinNodes this
// node waits for both. Without MinNodes, or without such a member, it returns 0.
func (m *Machine) unfetchedLog(i int) uint64 {
	p := &m.parts[i]
	ownersDisk := Version{Complete: true, Epoch: p.latest, Seq: ownerSeq}
	for _, boot := range m.sortedBoots {
		isCandidate := m.hasMinimum() && boot != p.fetchFrom && m.canSendTo(boot)
		if isCandidate && p.claim.verdicts[boot][i].Copy == ownersDisk {
			return boot
		}
	}
	return 0
}

// Await sets the ids of the nodes that were in the cluster when this node stopped, so that it waits for them before it
// takes over partitions. It must be called before any event.
func (m *Machine) Await(ids []string) {
	m.awaited = slices.DeleteFunc(slices.Clone(ids), func(id string) bool { return id == m.self.ID })
	m.neverReturned = slices.Clone(m.awaited)
	for _, id := range m.awaited {
		m.recalls[id] = true
	}
}

// Gathered reports whether all nodes passed to Await have come back, so that the usage on their disks gets merged.
func (m *Machine) Gathered() bool { return len(m.neverReturned) == 0 }

// Keep returns the ownership state of a partition to save to disk.
func (m *Machine) Keep(i int) Kept {
	p := &m.parts[i]
	if p.role.owns() {
		return Kept{newest(p.latest, p.epoch), Version{Complete: true, Epoch: p.epoch, Seq: ownerSeq}}
	}
	return Kept{p.latest, m.replicaVersion(p)}
}

// Companions returns the ids to pass to Await after a restart: the nodes that may have usage which this node lacks.
// These are the members that are running, and those that were the last owner of a partition even if they have left, as
// happens when all nodes shut down at once.
func (m *Machine) Companions() []string {
	wasOwner := map[uint64]bool{}
	for i := range m.parts {
		wasOwner[m.parts[i].latest.Boot] = true
	}
	ids := append([]string{m.self.ID}, m.awaited...) // a node that is still missing may return after the next restart
	for _, boot := range m.sortedBoots {
		x := m.members[boot]
		present := x.State < Left && !x.offline
		if (present || wasOwner[boot]) && !slices.Contains(ids, x.ID) {
			ids = append(ids, x.ID)
		}
	}
	return ids
}

// missingNodes returns the ids passed to Await whose nodes are not back yet. A node is back once it has streams in both
// directions, since only then can it vote on takeovers of partitions. The first call starts the restartWait, and after
// a further memberRetention the nodes are no longer expected.
func (m *Machine) missingNodes() (ids []string) {
	if len(m.awaited) > 0 && m.awaitDeadline == 0 {
		m.awaitDeadline = m.now + restartWait
	}
	if m.now >= m.awaitDeadline+memberRetention {
		m.awaited = nil
	}
	m.awaited = slices.DeleteFunc(m.awaited, func(id string) bool {
		return slices.ContainsFunc(m.sortedBoots, func(boot uint64) bool {
			x := m.members[boot]
			return x.ID == id && x.inbound && x.outbound
		})
	})
	return m.awaited
}

// awaitsNodes reports whether this node has to wait for nodes from before the restart before it takes over partitions.
// It does not if it has rejoined a running cluster: that is no full cluster restart, and the other members do not wait
// for those nodes either.
func (m *Machine) awaitsNodes() bool {
	return len(m.missingNodes()) > 0 && m.now < m.awaitDeadline && !m.rejoined
}

// nodeWaitReason returns a readiness message that names the nodes from before the restart that this node waits for, or
// "".
func (m *Machine) nodeWaitReason() string {
	if !m.awaitsNodes() {
		return ""
	}
	return "waiting up to " + restartWait.String() + " for nodes that were in the cluster before it stopped: " + strings.Join(m.missingNodes(), ", ")
}

// recallReplicas requests the replicas of a newly connected member if they may have diverged from this node's buckets:
// the member was missing or unresponsive when this node took over partitions. It must run before the member is told to
// drop those replicas.
func (m *Machine) recallReplicas(x *member) {
	m.neverReturned = slices.DeleteFunc(m.neverReturned, func(id string) bool { return id == x.ID })
	if m.recalls[x.ID] {
		delete(m.recalls, x.ID)
		m.emit(RecallFrom{x.Boot})
	}
}

// handleRecall queues the local replicas of these partitions for merging at their owner, which has continued from older
// state.
func (m *Machine) handleRecall(parts []int) {
	for _, i := range parts {
		if p := &m.parts[i]; p.mayBeAhead && !p.role.owns() {
			m.stashForOwner(i)
			m.reconcile(i)
		}
	}
}

// retainsReplicas reports whether this node keeps replicas that no other node needs, because it is shutting down and
// will save them to disk.
func (m *Machine) retainsReplicas() bool { return m.config.Keeps && m.self.State >= Leaving }

// MayBeReplaced reports whether this node is recovering from a stall or a network partition, and does not know yet
// whether other nodes have taken over its partitions. Such new owners would lack the usage that this node has allowed.
func (m *Machine) MayBeReplaced() bool {
	isReturning := func(boot uint64) bool {
		x := m.members[boot]
		return x.outbound && x.offline && x.State == Active
	}
	recovering := m.stalled && !m.belowMin
	return recovering || slices.ContainsFunc(m.sortedBoots, isReturning)
}

// Custody describes what this node stores of a partition: as its owner, as a replica, or as usage that the owner may
// lack.
type Custody struct {
	Owned bool
	Stash bool   // this node has set buckets aside that the owner has yet to receive
	Kept  bool   // the local replica may have usage that the owner lacks
	Owner uint64 // boot ID of the owner if this node has a replica, or else 0
}

// Custody returns whether this node owns a partition, stores its replica, or has usage of it that the owner may lack.
func (m *Machine) Custody(i int) Custody {
	p := &m.parts[i]
	c := Custody{Owned: p.role.owns(), Stash: p.hasStash(), Kept: p.mayBeAhead}
	if !c.Owned && p.hasReplica() {
		c.Owner = p.latest.Boot
	}
	return c
}
