package ownership

import (
	"slices"
	"strings"
	"time"
)

// A node can keep its buckets on disk. After a start it has them as replicas of all partitions, with the epochs
// that it knew. Claims compare replicas anyway, so after a stop of all nodes each partition goes on from the
// newest one that any node has kept.
//
// For this, the nodes that were there before the stop should be there again. A node waits for them before it
// claims anything, but not for ever. If one comes later, its replica may be newer than the one that the
// holder went on from. So it sends that replica to the holder as a stash: see merge.go. A node of an older release
// does so only when the holder recalls it.

// gathering is how long a node waits for nodes that were in the cluster when it stopped.
const restartWait = 10 * time.Second

// Kept is what a node has kept of a partition.
type Kept struct {
	Last    Epoch   // the newest that it had heard of
	Version Version // of its buckets; the zero Version if it has none
}

// Restore gives the machine what this node has kept of a partition. It comes before all events.
func (m *Machine) Restore(i int, k Kept) {
	p := &m.parts[i]
	p.latest = k.Last
	p.version = k.Version
	p.mayBeAhead = k.Version != Version{}
}

// worth returns how a claim ranks the replica that a boot has. The snapshot of a former owner beats the snapshots of its
// replicas. But if the cluster has kept running, a replica has followed that owner until it ended, and the snapshot can be
// much older.
//
// If this node has yielded the partition to a newer owner, its own buckets are in its stash, which it merges after any claim.
// Only a replica of a later epoch can add usage to them, so only such a replica has a rank, even if it is incomplete.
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

// unfetchedLog returns the boot that has the last owner's disk, if a claim has preferred a replica to it, or 0. That replica may
// come from a snapshot, which is older than the owner's log. So with Config.MinNodes the new owner waits for both.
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

// Await names the nodes that were in the cluster when this node stopped. It comes before all events.
func (m *Machine) Await(ids []string) {
	m.awaited = slices.DeleteFunc(slices.Clone(ids), func(id string) bool { return id == m.self.ID })
	m.neverReturned = slices.Clone(m.awaited)
	for _, id := range m.awaited {
		m.recalls[id] = true
	}
}

// Gathered reports whether all nodes of Await have come back, and so merge what they have kept.
func (m *Machine) Gathered() bool { return len(m.neverReturned) == 0 }

// Keep returns what this node should keep of a partition.
func (m *Machine) Keep(i int) Kept {
	p := &m.parts[i]
	if p.role.owns() {
		return Kept{newest(p.latest, p.epoch), Version{Complete: true, Epoch: p.epoch, Seq: ownerSeq}}
	}
	return Kept{p.latest, m.replicaVersion(p)}
}

// Companions returns the ids of the nodes that may have what this one lacks: all members that have not left,
// and those that have left while they were the last holder of a partition, as when all nodes leave at once.
func (m *Machine) Companions() []string {
	wasOwner := map[uint64]bool{}
	for i := range m.parts {
		wasOwner[m.parts[i].latest.Boot] = true
	}
	ids := append([]string{m.self.ID}, m.awaited...) // one that is still missing may come after the next stop
	for _, boot := range m.sortedBoots {
		x := m.members[boot]
		present := x.State < Left && !x.offline
		if (present || wasOwner[boot]) && !slices.Contains(ids, x.ID) {
			ids = append(ids, x.ID)
		}
	}
	return ids
}

// missing returns the awaited nodes that are not there yet: claims ask only nodes with streams in both
// directions. After a while they are not expected any more.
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

// gathers reports whether claims have to wait for awaited nodes. In a cluster that has kept running, they are not part of
// a full restart, and the other nodes do not wait for them either.
func (m *Machine) awaitsNodes() bool {
	return len(m.missingNodes()) > 0 && m.now < m.awaitDeadline && !m.rejoined
}

// gathersFor says which nodes this node waits for, or "".
func (m *Machine) nodeWaitReason() string {
	if !m.awaitsNodes() {
		return ""
	}
	return "waiting up to " + restartWait.String() + " for nodes that were in the cluster before it stopped: " + strings.Join(m.missingNodes(), ", ")
}

// recall recalls replicas from a node whose stream is new, if its histories may have gone on without this
// node: it was missing when this node claimed partitions, or had fallen silent. This comes before the node is
// told to drop its replicas.
func (m *Machine) recallReplicas(x *member) {
	m.neverReturned = slices.DeleteFunc(m.neverReturned, func(id string) bool { return id == x.ID })
	if m.recalls[x.ID] {
		delete(m.recalls, x.ID)
		m.emit(RecallFrom{x.Boot})
	}
}

// recalled puts kept replicas into the stash, since a holder has gone on from older ones.
func (m *Machine) handleRecall(parts []int) {
	for _, i := range parts {
		if p := &m.parts[i]; p.mayBeAhead && !p.role.owns() {
			m.stashForOwner(i)
			m.reconcile(i)
		}
	}
}

// keepsAll reports whether replicas stay although no node needs them, since this node keeps them on disk and is
// about to end.
func (m *Machine) retainsReplicas() bool { return m.config.Keeps && m.self.State >= Leaving }

// MayBeReplaced reports whether this node is back from a stall or a network partition, and has yet to hear whether others have taken
// its partitions over. What it has decided before may then be missing there.
func (m *Machine) MayBeReplaced() bool {
	isReturning := func(boot uint64) bool {
		x := m.members[boot]
		return x.outbound && x.offline && x.State == Active
	}
	recovering := m.stalled && !m.belowMin
	return recovering || slices.ContainsFunc(m.sortedBoots, isReturning)
}

// Custody says for what of a partition this node answers.
type Custody struct {
	Owned bool
	Stash bool   // it has yet to be delivered
	Kept  bool   // the replica may have what the owner lacks
	Owner uint64 // boot of the owner, if this node has a replica
}

// Custody returns that of a partition.
func (m *Machine) Custody(i int) Custody {
	p := &m.parts[i]
	c := Custody{Owned: p.role.owns(), Stash: p.hasStash(), Kept: p.mayBeAhead}
	if !c.Owned && p.hasReplica() {
		c.Owner = p.latest.Boot
	}
	return c
}
