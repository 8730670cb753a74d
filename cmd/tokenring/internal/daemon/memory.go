package daemon

import (
	"cmp"
	"context"
	"runtime/debug"
	"runtime/metrics"
	"time"
)

// minGarbage is how many bytes of garbage a node makes at least before it collects them. It is also about
// what a node needs beyond its buckets. Without it, a node with few buckets would collect a few megabytes ten
// times a second, and spend a tenth of its time on that.
const minGarbage = 64 << 20

// newBallast makes the garbage collector wait for that: it waits until the heap has doubled. The ballast makes
// the heap larger, but takes no memory, since nothing writes to it. It counts against Go's memory limit though, so
// it is smaller under a bound of less than 1 GiB.
func newBallast(maxMemory int64) ballast {
	b := make(ballast, min(cmp.Or(maxMemory/16, minGarbage), minGarbage)/ballastPiece)
	for i := range b {
		b[i] = make([]byte, ballastPiece)
		discard(b[i])
	}
	return b
}

// A ballast is in pieces, because the runtime writes zeros to all of an allocation that overlaps memory which was used before.
type ballast [][]byte

const ballastPiece = 1 << 20 // bytes

func (b ballast) bytes() int { return len(b) * ballastPiece }

const (
	lookEvery = 10 * time.Second
	// A node that allocates less than this between two looks is idle. A check takes some hundred bytes.
	idleBelow = 10 << 20
	// Less garbage than this is left where it is.
	worthwhile = 8 << 20
)

// run follows the cgroup, and returns memory to the system while the node is idle, until ctx ends. An idle node would make
// minGarbage only after minutes, and keep all that it needed to start.
func (b *memoryBound) run(ctx context.Context, resize func(bytes int64)) {
	before := readMemory(b.ballast.bytes())
	for cgroup, heap := time.Tick(cgroupEvery), time.Tick(lookEvery); ; {
		select {
		case <-ctx.Done():
			return
		case <-cgroup:
			b.follow(resize)
		case <-heap:
			now := readMemory(b.ballast.bytes())
			if now.isIdle(before) {
				debug.FreeOSMemory()
			}
			before = now
		}
	}
}

// isIdle reports whether the node has done little since the memory was read before, and has much to give back.
func (m memory) isIdle(before memory) bool {
	return m.allocated-before.allocated < idleBelow && m.unused() > max(worthwhile, m.live/4)
}

// memory is what the runtime says of the heap, in bytes.
type memory struct{ allocated, objects, free, live, ballast uint64 }

func readMemory(ballast int) memory {
	s := []metrics.Sample{
		{Name: "/gc/heap/allocs:bytes"}, {Name: "/memory/classes/heap/objects:bytes"},
		{Name: "/memory/classes/heap/free:bytes"}, {Name: "/gc/heap/live:bytes"},
	}
	metrics.Read(s)
	m := memory{s[0].Value.Uint64(), s[1].Value.Uint64(), s[2].Value.Uint64(), s[3].Value.Uint64(), uint64(ballast)}
	m.live -= min(m.live, m.ballast)
	return m
}

// unused returns how much the heap has that nothing needs: garbage since the last collection, and what was
// collected and not given back.
func (m memory) unused() uint64 {
	return m.free + m.objects - min(m.objects, m.ballast+m.live)
}
