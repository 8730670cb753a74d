// Package scale finds out how large a cluster can be. It measures how soon all nodes place partitions on the
// same members after a change, and what each peer costs a node.
//
// The time until nodes agree is simulated. Each node is a members.Members with the settings of the program,
// and the network is a few channels. Placement is a function of the set of active members, so nodes that know
// the same set agree. Time is that of a synctest bubble, which stands still while a node computes. So a busy
// machine only makes the simulation take longer. For the same reason the simulation leaves out slow
// processors, slow networks and lost packets. A crash is the loss of a machine, which only gossip notices.
// (When only a process ends, its port refuses connections, and its peers know at once.)
//
// The cost of a peer is measured with clusters of two sizes, on connections within this machine. It is the
// difference between the two, divided by the number of further peers.
//
//	go test -tags long -v ./test/simulation/scale    a hundred nodes
//	make scale                                       500
//	make scale NODES=1000      a quarter of an hour
//
// The work of a start grows with the square of the number of nodes, since each node hears of every other one
// a dozen times. A hundred nodes take five seconds of processor time, 500 take four minutes.
//
// Gossip is not what limits the size of a cluster. With 500 nodes, each has 8 of the 4093 partitions on
// average, and between 1 and 11. With a thousand nodes, twelve have none. Each node has six connections to
// every other one, three of which it has opened itself. Those carry eight heartbeats per second and as many
// acknowledgements. In a thousand nodes each also sends every other one a hello of 80 kB, which names all
// members and partitions. So this design is good for a few hundred nodes.
package scale

import (
	"testing"
	"testing/synctest"
	"time"

	"github.com/tokenring/tokenring/test/support/testseed"
)

// The failure policy applies for at most 3 s after a node has become unreachable, as docs/guarantees.md says. Gossip has
// to leave time for the failover. Up to four nodes, that holds for any order in which they probe each other.
func TestSilentNodeIsFoundInTime(t *testing.T) {
	for size := 2; size <= 4; size++ {
		synctest.Test(t, func(t *testing.T) {
			c := &cluster{t: t, network: newNetwork()}
			defer c.close()
			for range size {
				c.start()
			}
			c.agree(time.Minute)
			time.Sleep(5*time.Second + time.Duration(testseed.Rand(t).Int64N(int64(time.Second))))
			c.lose(c.nodes[:1])
			t.Logf("%d nodes: %v", size, c.agree(2800*time.Millisecond))
		})
	}
}
