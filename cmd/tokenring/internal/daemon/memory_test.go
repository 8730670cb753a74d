package daemon

import (
	"runtime"
	"runtime/debug"
	"testing"
)

func TestMemoryOfAnIdleNode(t *testing.T) {
	ballast := newBallast(0)
	defer runtime.KeepAlive(ballast)
	debug.FreeOSMemory()
	start := readMemory(ballast.bytes())
	if start.isIdle(start) {
		t.Errorf("there is nothing to give back, but %+v", start)
	}
	for range 40 {
		garbage := make([]byte, 1<<20)
		runtime.KeepAlive(garbage)
	}
	busy := readMemory(ballast.bytes())
	if busy.isIdle(start) {
		t.Errorf("the node is busy: %+v after %+v", busy, start)
	}
	if later := readMemory(ballast.bytes()); !later.isIdle(busy) {
		t.Errorf("40 MB of garbage are not worth anything: %+v, %d unused", later, later.unused())
	}
	debug.FreeOSMemory()
	if left := readMemory(ballast.bytes()).unused(); left > worthwhile {
		t.Errorf("%d bytes are unused after a collection", left)
	}
}
