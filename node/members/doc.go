// Package members tells a node which other nodes are in its cluster, and tells them about this node. It runs
// hashicorp/memberlist, a library for gossip, and publishes a View: a list of all members and their states.
//
//	memberlist ── callbacks ──> record ── poke ──> run ── View ──> OnView
//	seeds, lost members ──> rejoin ── exchange of states ──> memberlist
//
// Memberlist holds a lock while it calls back. So a callback only copies the news into the record and signals
// a channel; it never blocks and never dials. (Reading Members() later instead would be a data race, since
// memberlist goes on writing to the nodes that it returns.) One goroutine, run, reads the record, decides
// whether this node may become active, and publishes each new View.
//
// In an exchange of states two nodes connect over TCP, and each sends the other all members that it knows.
// Memberlist calls that push/pull.
//
// A node has an id, which the operator gave it, and a boot, the random number of one run. Its name in
// memberlist has both, so a restarted node is a new member, whatever gossip says of its last run.
//
//	joining ──> active ──> leaving ──> gone
//
// A joining node is cleared to become active when all of this holds:
//
//   - It has met the cluster: it has exchanged states with another node, or it has no seeds. If it reaches
//     no seed for five seconds, it goes on alone and logs a warning. But if a seed has other gossip keys, it
//     keeps asking: alone it would be a second cluster with its own buckets. A node whose seeds come to
//     resolve to only itself is no longer alone.
//   - With Config.Reach, it reaches the peer port of at least one member, unless all others are joining too
//     and gossip has found none of them dead.
//   - No other boot with its id may still be running. A boot is gone once its peer port refuses connections,
//     or another boot answers there. If it still answers, two nodes were given one id, and one of them ends
//     with an error: one that is joining rather than one that is active, or else the one with the greater boot.
//
// Package ownership then decides when the node becomes active, since it has conditions of its own.
//
// After a split memberlist does not reconnect the two sides. So a node keeps asking its seeds and the members
// that it has lost. Their addresses may belong to nodes of another cluster by then. A node finds that out
// before it exchanges states, which would make one cluster of the two.
//
// The files by subject:
//
//	members, joining       start and end of a membership, and when a node becomes active
//	record, meta, versions what is known of each member, and what a node tells about itself
//	delegates              what memberlist calls
//	seeds, search          asking seeds and lost members, and why that failed
//	remembered             the addresses of an earlier run, in place of seeds that do not resolve or answer
//	exchange, places       exchanges of states, who was met at which address, names in memberlist
//	address, proof, reach  the advertised address, whether members answer at theirs, and guests: nodes that
//	                       no other node has reached yet
//	network, streams       the transport below memberlist: its deadlines, and bounds on streams
//	relayed                gossip through other members, where a link is broken
//	addressed, mixed       for which boot a message is, and members without keys
//	keyring, rotate        the keys of gossip
//	shared, fetch          limits and keys, which all nodes have to know alike, and how a node gets what it lacks
//	informed               how long a joining node waits for them
//	peek                   listing the members without joining them
//	log, udp               what the log of memberlist tells, such as blocked UDP
package members
