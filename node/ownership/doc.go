// Package ownership decides which node owns each partition, and moves partitions when nodes join, leave and fail.
// It is a state machine that has no access to the network or a clock. Package replication runs it on every node, feeds
// it events, and carries out the effects that it returns:
//
//	members, messages, streams, ticks ──> Machine ──> Effects
//
// A [Member] is one incarnation of a node, identified by a random boot ID that changes with each restart. Every pair of
// members has two ordered streams, one in each direction. Exported names say "holder" for the owner, "heir" for the
// node with the replica, and "copy" for the replica.
//
// # Roles
//
// Placement names the intended owner of a partition. The owner is the node that currently decides checks for it. A node
// has one [Role] for each partition, and decides checks only in the role Holds:
//
//	None ──── the partition has no owner ────────> Claiming ── all members agree ──> Holds
//	None ──── a handover arrives ────────────────> Holds
//	Holds ─── the next owner has a full replica ─> Frozen ── it accepts ───────────> None
//	                                               Frozen ── it refuses ───────────> Holds
//	                                               Frozen ── it goes offline ──────> None
//	Holds ─── a newer owner appears ─────────────> None, and that owner merges this node's usage
//	Holds ─── an older owner appears ────────────> Frozen ── its usage is merged ──> Holds
//	Holds ─── this process has stalled ──────────> Paused ── no newer owner ───────> Holds
//	Holds ─── fewer than MinNodes are reachable ─> Paused ── no newer owner ───────> Holds
//	                                               Paused ── next owner claims it ─> Frozen
//
// # Handovers and claims
//
// Each ownership term has an [Epoch]: a counter and the owner's boot ID, compared in that order. There are two ways to
// become the owner:
//
//   - A handover is planned. The owner first completes a replica on the next owner, and keeps deciding checks meanwhile.
//     Then it freezes the partition, sends the last changes, and offers the partition in a newer epoch. It resumes only
//     if the next owner refuses, so there are never two owners.
//   - A claim takes over a partition whose last owner is offline. A node claims a partition only if its own placement
//     names it as the intended owner, and every member that is not offline has to agree.
//
// This node considers a member offline once it has read the member's stream to the end and one of these is true:
//
//   - The member's peer port refuses connections, or another incarnation responds there.
//   - The member has sent [Goodbye].
//   - Gossip reports the member dead, and it has sent nothing for a second. Its stream is then closed.
//   - The member is active, no stream to it is open, and it has sent nothing for three seconds. Gossip lists it, but no
//     relay reaches it, so this is a network partition.
//
// An offline member gets no partitions, and its messages are ignored until it sends a new [Hello]. A member that
// another node has named but that gossip does not list may not exist at all, so it is offline after three seconds
// without a stream from it.
//
// # Replicas
//
// The owner keeps a replica of a partition's buckets on one other node. When that node changes, there are two replicas
// for a while: the old one is kept up to date until the new one is complete. So a complete replica is always better
// than an incomplete one, and a claim needs only the best replica. Once the new replica is complete, the owner sends
// [Drop] to all other nodes. After a handover the former owner has all buckets, so it keeps the first replica.
//
// # Stashes
//
// A stash is a set of buckets that a node has set aside because they may contain usage that the owner lacks, for
// example after both sides of a network partition have owned the same partition. The node sends the stash to the owner,
// which merges it. docs/internals/merging.md has the merge rules.
//
// # Less obvious rules
//
//   - An owner may learn of a newer epoch whose owner is offline. It then continues in an even newer epoch, since other
//     nodes follow only the newest one.
//   - Claims have even counters and handovers odd ones. During a network partition, a node could otherwise claim a
//     partition in the very epoch in which it is being handed over to it. The sender would mistake the claim for an
//     acceptance.
//   - Each offer of a handover has its own epoch, and the response to it never changes. If the offer arrives again,
//     perhaps on a new stream, the response is repeated. A refusal that turned into an acceptance would create two
//     owners, since the sender resumes after a refusal. Without any response, the sender would stay frozen.
//   - While A hands a partition over to B, A may learn that C owns it. B may have accepted it and passed it on, so A
//     still waits for B's response.
//
// # Verification
//
// test/simulation/model has a Promela model of the handover and the claim of one partition. For most combinations of two or three
// events (a join, a leave, a crash, a broken stream), spin explores everything that three nodes can do. The model leaves
// out replicas, network partitions, restarts, stalls and MinNodes. This package's tests simulate those with random
// schedules.
//
// # Files
//
// Start with ownership.go, then read Machine.reconcile in partition.go.
//
//	ownership.go    Machine, the state of a partition, ticks and stalls
//	message.go      epochs, replica versions, and the messages between nodes
//	effect.go       roles, and the effects that the caller carries out
//	member.go       membership, failure detection and placement
//	partition.go    replicas, routes, and the sending side of a handover
//	receive.go      incoming messages, and the receiving side of a handover
//	claim.go        both sides of a claim
//	merge.go        conflicts between two owners, and stashes
//	leave.go        graceful shutdown
//	restart.go      state from disk, and the restart of a whole cluster
//	minimum.go      Config.MinNodes
//	zones.go        replicas in other zones
//	locate.go       which node has the replica of a partition
//	status.go       reports for metrics and the admin API
//	older_nodes.go  compatibility with older releases
//
// Stability: this package is a building block of Tokenring. Its exported names keep working, but most programs should start with
// [github.com/tokenring/tokenring/transport/client] to call a cluster, or [github.com/tokenring/tokenring/transport/embedded] to run a node.
package ownership
