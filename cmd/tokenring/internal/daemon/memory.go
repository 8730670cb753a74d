package daemon

import (
	"cmp"
	"context"
	"runtime/debug"
	"runtime/metrics"
	"time"
)

// minGarbage is the least number of bytes allocated between two garbage collections, and so about the memory that a node
// needs beyond its buckets. Without this minimum, a node with few buckets would collect ten times per second, and spend a
// tenth of its time on that.
const minGarbage = 64 << 20

// newBallast allocates a heap ballast of up to minGarbage. The collector runs when the heap has doubled, so a larger heap
// makes it run less often. The ballast is never written, and so is not resident. It does count against Go's memory limit,
// so it is smaller if maxMemory is below 1 GiB.
func newBallast(maxMemory int64) ballast {
	b := make(ballast, min(cmp.Or(maxMemory/16, minGarbage), minGarbage)/ballastPiece)
	for i := range b {
		b[i] = make([]byte, ballastPiece)
		discard(b[i])
	}
	return b
}

// A ballast is unused heap memory that makes garbage collections rarer. It is allocated in pieces: if an allocation overlaps
// memory that was used before, the runtime zeroes all of it, which makes it resident.
type ballast [][]byte

const ballastPiece = 1 << 20 // bytes

func (b ballast) bytes() int { return len(b) * ballastPiece }

const (
	lookEvery = 10 * time.Second
	// A node that allocates fewer bytes than this within lookEvery is idle. A check takes some hundred bytes.
	idleBelow = 10 << 20
	// Fewer unused bytes than this are not worth returning to the operating system.
	worthwhile = 8 << 20
)

// run tracks the cgroup's memory limit, and returns memory to the operating system while the node is idle, until ctx ends.
// An idle node would otherwise not collect for minutes, and keep the garbage from its startup.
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

// isIdle reports whether the node has allocated little since the earlier reading, and has much unused memory.
func (m memory) isIdle(before memory) bool {
	return m.allocated-before.allocated < idleBelow && m.unused() > max(worthwhile, m.live/4)
}

// memory has the runtime's heap statistics, in bytes.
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

// unused returns the bytes of garbage since the last collection, plus the free heap that was not yet returned to the
// operating system.
func (m memory) unused() uint64 {
	return m.free + m.objects - min(m.objects, m.ballast+m.live)
}
