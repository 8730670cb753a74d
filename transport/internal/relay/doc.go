// Package relay works around broken and slow links between nodes. If a node cannot connect to the peer or gossip port of a
// member, it connects through other members, for as long as any chain of working links joins the two.
//
//	A ── tunnel ──> C ── tunnel ──> B      C copies bytes; hellos and TLS run between A and B
//
// # Why a relay
//
// The alternative is to exclude one end of each broken link from the cluster. That keeps only a set of nodes that all
// reach each other, which can be smaller than --min-nodes although the cluster is connected. It moves partitions
// whenever a link flaps, and all nodes must agree on it. The excluded node would still need a relay to hand over its
// partitions to the nodes that it cannot reach. A relay sits below the peer protocol instead, so ownership, replication
// and their proofs do not know of it.
//
// # Links
//
// A node opens a link to each member: a connection to the peer port that carries heartbeats and small messages. Two
// nodes are neighbors while at least one has a link to the other. Links stay open in a healthy cluster, so that a node
// whose connection is refused learns within a round trip whether the member has crashed or a firewall is in the way.
//
// # Routes
//
// A node that needs a route asks its neighbors for theirs, breadth first. Nothing is flooded or agreed on, and a healthy
// cluster has no routes. A route names each of its nodes once, so it cannot loop.
//
// # Tunnels
//
// Each hop of a tunnel is a TCP connection of its own, so the kernel does the flow control, and replication does not
// delay checks. If only the next node can connect, it is asked to call back. The destination serves a tunnel inside its
// process, because its ports may be blocked. A tunnel ends with any link of its route.
//
// A relay serves only members that have passed the handshake of the peer port. A route lists incarnations ("boots" in
// the code), and the relay takes the addresses from its own member list. It never responds on behalf of the
// destination, so a dead node is as silent as without a relay.
//
// # When a link counts as broken
//
// A link is broken if a tunnel opens, a direct connection then fails, and another tunnel opens. That excludes a dead,
// stalled or overloaded node, for which tunnels fail too. Connections then move to tunnels. They return when the link
// has worked for holdDown, so a flapping link moves them only once.
//
// # When a link counts as slow
//
// Latency, packet loss and a wrong MTU let heartbeats pass while checks and replication time out. After such a timeout,
// the node compares the current path with a detour through one other member (a "contest"). Both get the same probes at
// the same moments. If only the current path is repeatedly late, all connections move to the detour. They return when
// the direct path has kept up with it for holdDown.
//
// Timeouts alone could not tell a slow link from a slow node, and a detour only adds to the load of a slow node. Such a member
// is reported, and keeps its partitions: if it is slow from load, a failover would pass that load on.
//
// # Older nodes
//
// A node of v0.3.0 or earlier answers heartbeats, so it can be the destination of a tunnel to its peer port. It neither
// relays nor opens tunnels. A node of v0.4.0 relays, but takes no detour itself.
package relay
