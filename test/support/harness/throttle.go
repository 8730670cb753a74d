package harness

import "github.com/tokenring/tokenring/test/support/testneed"

// Throttle limits what the host of a node sends to other hosts, to a rate such as "4mbit", until the end of the test.
// Packets wait in a queue of 200 ms, and are lost when it is full. Clients of the node are not affected.
func (n *Node) Throttle(rate string) {
	n.tb.Helper()
	testneed.Program(n.tb, "tc")
	n.host.Run(n.tb, "tc", "qdisc", "replace", "dev", "eth0", "root", "tbf", "rate", rate, "burst", "16kb", "latency", "200ms")
}
