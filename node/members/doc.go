// Package members tracks which nodes are in the cluster, and replicates the data that all of them need, such as limits
// and gossip keys. It runs the gossip library hashicorp/memberlist, and publishes a [View]: a snapshot of all members
// and their states. Start reading at [Members.Start].
//
//	memberlist ── callbacks ──> memberTable ── signal ──> Members.run ── View ──> Config.OnView
//	seeds, lost members ──> Members.rejoinLoop ── push/pull ──> memberlist
//
// Memberlist holds a lock during its callbacks. So a membership callback only copies the update into the table and
// signals a channel; it never blocks and never dials. (Calling memberlist's Members later instead would be a data race,
// since memberlist keeps writing to the nodes that it returns.) One goroutine reads the table, decides whether this
// node may become active, and publishes each new View.
//
// # Terms
//
//   - A seed is the address of a node through which this node joins the cluster.
//   - A push/pull is memberlist's full state exchange: two nodes connect over TCP and send each other their member
//     lists.
//   - An incarnation is one run of a node's process, identified by a random number that exported names call Boot. (It
//     is unrelated to memberlist's own incarnation counter.) A node's name in memberlist combines its id with that
//     number, so a restarted node is a new member, whatever gossip says about its previous run.
//   - Each node has a gossip port, which this package opens, and a peer port for checks and replication, which this
//     package only probes.
//
// # Joining
//
// A node goes through the states Joining, Active and Leaving. A joining node may become active ([Member.Cleared]) when
// all of these conditions hold:
//
//   - Discovery is complete: it has had a push/pull with another node, or it has no seeds other than itself. If it
//     reaches no seed for five seconds, it logs a warning and starts isolated. If a seed has different gossip keys,
//     however, it keeps trying, rather than form a second cluster with its own buckets.
//   - It has received the cluster's [Shared] data, or has waited three seconds without progress.
//   - With [Config.Proven], its probes of the other members are complete, and not all of them have failed.
//   - With [Config.Reach], it can reach the peer port of at least one member, unless all the others are joining too and
//     gossip has declared none of them dead.
//   - No other incarnation with its id may still be running. An incarnation has stopped once its peer port refuses
//     connections, or another incarnation responds there. If it still responds, two nodes were given the same id, and
//     one of them fails with an error: a joining node rather than an active one, or else the one with the greater
//     incarnation number.
//
// Package ownership then decides when the node becomes active, since it has conditions of its own.
//
// # Network partitions
//
// Memberlist does not reconnect the two sides after a network partition. So a node keeps contacting its seeds and the
// members that it has lost. Their addresses may belong to another cluster by then. The node checks for that before each
// push/pull, which would otherwise merge the two clusters.
//
// # Files
//
//	members.go    the public types, starting and stopping, and the event loop
//	table.go      the member table, and the memberlist callbacks that update it
//	metadata.go   what a node gossips about itself, and which nodes are compatible
//	join.go       when a joining node may become active: isolation and duplicate ids
//	seeds.go      contacting seeds and lost members, and listing members without joining (Peek)
//	pushpull.go   push/pulls, and the checks that keep separate clusters from merging
//	probe.go      probes of peer ports, which authenticate members and find unreachable ones
//	datasync.go   replication of the Shared data, and a joining node's wait for it
//	keyring.go    gossip encryption keys and their rotation
//	advertise.go  choosing the address to advertise
//	transport.go  the layers below memberlist: deadlines, optional encryption, addressing and relaying
//	streams.go    limits on incoming TCP streams
//	udp.go        noticing members with which UDP is blocked
//	log.go        logging, and the refusals that are parsed from memberlist's log
//
// Stability: this package is a building block of Tokenring. Its exported names keep working, but most programs should start with
// [github.com/tokenring/tokenring/transport/client] to call a cluster, or [github.com/tokenring/tokenring/transport/embedded] to run a node.
package members
