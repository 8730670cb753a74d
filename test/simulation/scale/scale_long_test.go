//go:build long

package scale

import (
	"os"
	"runtime"
	"testing"
	"testing/synctest"
	"time"

	"github.com/tokenring/tokenring/ring"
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

// Nodes start, join and crash. Each time all nodes agree on the placement within a minute, and not many more
// partitions move than have to.
func TestPlacementIsAgreedOn(t *testing.T) {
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
