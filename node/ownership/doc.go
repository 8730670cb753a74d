// Package ownership decides which node holds each partition, and moves partitions when nodes join, leave and
// die. Package replication runs it on every node and carries out what it decides. It is a state machine
// without network and clock:
//
//	members, messages, streams, ticks ──> Machine ──> Effects
//
// docs/internals/architecture.md explains words such as holder, heir, boot and epoch.
//
// # Roles
//
// Placement says which node should hold a partition. The holder is the node that decides for it now. A node
// has one of these roles for each partition, and decides only while it is holding:
//
//	none ── nobody holds it ──> claiming ── all agree ──> holding
//	none ── handover received ───────────────────────────> holding
//	holding ── next holder's replica is complete ──> frozen ── it accepts ──> none
//	                                                 frozen ── it refuses ──> holding
//	                                                 frozen ── it has ended ─> none
//	holding ── a newer holder is heard of ──> none, and the newer holder merges what was spent here
//	holding ── this process stood still ──> paused ── no newer holder is heard of ──> holding
//	holding ── too few members are reached ──> paused, and on as above: see minimum.go
//	                                        paused ── its next holder claims it ──> frozen
//
// # Handovers and claims
//
// Each time of holding has an epoch (counter, boot), compared in that order. There are two ways to become the
// holder:
//
//   - The handover is planned. The holder first makes the replica at the next holder complete, and decides
//     meanwhile. Then it freezes the partition, sends the last changes and hands over in a newer epoch. It
//     decides again only if the next holder refuses, so there are never two holders.
//   - The claim is for a partition whose last holder is out. A node claims it only if its own placement names
//     that node, and all members that are not out have to agree.
//
// A member is out for this node once its stream has been read to the end and one of these is true:
//
//   - Its peer port refuses connections, or another boot answers there.
//   - It has said goodbye.
//   - Gossip calls it dead, and it has been silent for a second. Its stream is then cut.
//   - It is active, no stream to it is open, and it has been silent for three seconds. Gossip lists it, but no relay
//     reaches it, so this is a network partition.
//
// Nothing that the member sends counts until a new hello, and this node places no partition on it. A member
// that another node has named but gossip does not list is out after three seconds without a stream from it,
// since it may not be there at all.
//
// # Replicas
//
// The holder keeps a replica of the buckets at the heir. When the heir changes, there are two replicas for a
// while: the old one stays up to date until the new one is complete. So a complete replica is always worth
// more than an incomplete one, and a claim needs only the best one. Once the new one is complete, all other
// nodes are told to drop theirs. After a handover the former holder has all buckets, so it keeps the first
// replica. zones.go says how zones change the heir.
//
// # Less obvious rules
//
//   - A holder may hear of a newer epoch whose holder is out. It then goes on in an epoch that is newer
//     still, since other nodes follow the newest epoch alone.
//   - Claims have even counters and handovers odd ones. In a split, a node could otherwise claim a partition
//     in the very epoch in which it is being handed over to it. The sender would take the claim for an
//     acceptance.
//   - Each offer of a handover has an epoch of its own, and its answer never changes. If the offer arrives
//     again, perhaps on a new stream, the answer is repeated. A refusal that became an acceptance would make
//     two holders, since the sender decides again once it was refused. Without an answer the sender would
//     stay frozen.
//   - While A hands a partition over to B, A may hear that C holds it. B may have taken it and passed it on. A
//     still waits for B's answer.
//
// # Proofs
//
// test/model has the handover and the claim of one partition in Promela. For most combinations of two or
// three events (a join, a leave, a crash, a broken stream), spin searches everything that three nodes can do.
// The model has no replicas, splits, restarts, standstills and minimum. The schedules of this package's tests play
// those at random.
package ownership
