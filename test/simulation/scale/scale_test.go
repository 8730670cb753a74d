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
//	go test -v ./test/simulation/scale    a hundred nodes
//	make scale                 500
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
	"os"
	"runtime"
	"testing"
	"testing/synctest"
	"time"

	"github.com/tokenring/tokenring/ring"
	"github.com/tokenring/tokenring/test/support/long"
	"github.com/tokenring/tokenring/test/support/testseed"
)

// full is set if CHAOS=full asks for the large simulation.
var full = os.Getenv("CHAOS") == "full"

// atOnce is how many nodes start at the same moment. More of them would take longer than a minute to agree,
// and hours to simulate.
const atOnce = 500

// memory returns how many bytes are in use on the heap and on stacks.
func memory() uint64 {
	runtime.GC()
	var m runtime.MemStats
	runtime.ReadMemStats(&m)
	return m.HeapAlloc + m.StackInuse
}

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

// Nodes start, join and crash. Each time all nodes agree on the placement within a minute, and not many more
// partitions move than have to.
func TestPlacementIsAgreedOn(t *testing.T) {
	long.Only(t)
	size := 100
	if full {
		size = 500
	}
	size = testseed.Size(t, "NODES", size)
	real := time.Now()
	synctest.Test(t, func(t *testing.T) {
		c := &cluster{t: t, network: newNetwork()}
		defer c.close()
		empty := memory()
		for len(c.nodes) < size {
			wave := min(atOnce, size-len(c.nodes))
			for range wave {
				c.start()
			}
			t.Logf("%d nodes that start at once, %d in all, agree on the placement after %v",
				wave, len(c.nodes), c.agree(time.Minute))
		}
		time.Sleep(15 * time.Second) // until gossip of the start has ended
		t.Logf("each node has %d kB of memory for its membership", (memory()-empty)/uint64(size)/1000)
		t.Logf("and each sends %.1f kB a second while nothing happens", c.traffic(10*time.Second)/1000)

		placer := ring.NewPlacer()
		before := c.placement(placer)
		change := func(what string, ideal int) {
			t.Helper()
			took := c.agree(time.Minute)
			after := c.placement(placer)
			moved := ring.Moved(before, after)
			t.Logf("%s: agreed after %v, %d partitions moved, %d at the least", what, took, moved, ideal)
			if most := ideal*3/2 + ring.Partitions/50; moved > most {
				t.Errorf("%s: %d partitions moved, want at most %d", what, moved, most)
			}
			before = after
			time.Sleep(5 * time.Second)
		}
		held := func(lost []*node) (count int) {
			for i, id := range before.Members() {
				for _, n := range lost {
					if n.id == id {
						count += before.Count(i)
					}
				}
			}
			return count
		}
		c.start()
		change("one joins", ring.Partitions/(size+1))
		for _, crash := range []struct {
			what string
			lost []*node
		}{
			{"one crashes", c.nodes[size/2 : size/2+1]},
			{"a tenth crashes", c.nodes[size/2+1 : size/2+1+size/10]},
		} {
			ideal := held(crash.lost)
			c.lose(crash.lost)
			change(crash.what, ideal)
		}
	})
	t.Logf("simulated in %v", time.Since(real).Round(time.Second))
}
