package main

import "github.com/tokenring/tokenring/test/internal/overlay"

// The patches assume one P, no garbage collection and one synctest bubble at a time. Function simulate in the test sees to that.
var patches = []overlay.Patch{
	{File: "runtime/simulation.go", New: addition},

	// The seed decides which goroutine runs next, which case a select takes, and which of two equal timers fires first.
	// A goroutine outside the bubble wakes at any time, so it must not displace one inside.
	{File: "runtime/proc.go", Old: "if randomizeScheduler && next && randn(2) == 0 {", New: "if simulation.on && (gp.bubble == nil || scheduleRand(gp.bubble)&1 == 0) {"},
	{File: "runtime/select.go", Old: "j := cheaprandn(uint32(norder + 1))", New: "j := scheduleRand(getg().bubble) % uint32(norder+1)"},
	{File: "runtime/time.go", Old: "t.rand = cheaprand()", New: "t.rand = scheduleRand(getg().bubble)"},

	// Real time decides nothing: no preemption, no switch during file I/O, and no starvation mode of a mutex.
	{File: "runtime/proc.go", Old: "if retake(now) != 0 {", New: "if mayPreempt(now) && retake(now) != 0 {"},
	{File: "runtime/sema.go", Old: "func internal_sync_nanotime() int64 {", New: "func internal_sync_nanotime() int64 { if simulation.on { return 1 }"},

	// The turn of the global run queue depends on all that the process has run before, so Gosched avoids that queue.
	{File: "runtime/proc.go", Old: "if pp.schedtick%61 == 0 &&", New: "if !simulation.on && pp.schedtick%61 == 0 &&"},
	{File: "runtime/proc.go", Old: "if preempted && sched.gcwaiting.Load() {",
		New: "if simulation.on && gp.bubble != nil { runqput(pp, gp, false) } else if preempted && sched.gcwaiting.Load() {"},
	// A burst must fit into the local queue, or a goroutine from outside changes which others overflow into the global one.
	{File: "runtime/runtime2.go", Old: "[256]guintptr", New: "[2048]guintptr"},
	{File: "runtime/proc.go", Old: "batch *[256]guintptr", New: "batch *[2048]guintptr"},

	// Maps and maphash get fixed hash keys, and the hash function that does not depend on the CPU.
	{File: "runtime/alg.go", Old: "func alginit() {", New: "func alginit() { for i := range hashkey { hashkey[i] = uintptr(splitMix(uint64(i) + 1)) }; return"},
	{File: "runtime/rand.go", Old: "func rand() uint64 {",
		New: "func rand() uint64 { if x, ok := hashRand(); ok { return x }; return threadRand() }\n\n" +
			"//go:nosplit\n//go:linkname threadRand\nfunc threadRand() uint64 {"},

	// Addresses differ between runs. So pointers in interface keys, such as the children of a context, all get one hash,
	// and their order follows from the insertions. A map has room for about 900 such keys.
	{File: "runtime/alg.go", Old: "func interhash(p unsafe.Pointer, h uintptr) uintptr {",
		New: "func interhash(p unsafe.Pointer, h uintptr) uintptr { if tab := (*iface)(p).tab; tab != nil && tab.Type.Kind() == abi.Pointer { return h }"},
	{File: "internal/runtime/maps/map.go", Old: "m.globalDepth++",
		New: `m.globalDepth++; if m.globalDepth > 16 { fatal("too many pointer keys in a map: see test/simulation/repeatable") }`},

	// The global generators follow the seed. Names of temporary files do not, since processes would collide.
	{File: "math/rand/rand.go", Old: "runtime_rand runtime.rand", New: "runtime_rand runtime.userRand"},
	{File: "math/rand/v2/rand.go", Old: "runtime_rand runtime.rand", New: "runtime_rand runtime.userRand"},
	{File: "os/tempfile.go", Old: "runtime_rand runtime.rand", New: "runtime_rand runtime.threadRand"},
}

// addition is a new file of package runtime.
const addition = `package runtime

import _ "unsafe"

var simulation struct {
	on                   bool
	seed, schedule, user uint64
	seen                 uint64 // the schedule that sysmon last saw
	seenAt               int64
}

//go:linkname seedSimulation
var seedSimulation = func(seed uint64, on bool) {
	simulation.on, simulation.seed = on, splitMix(seed)
	simulation.schedule, simulation.user = splitMix(simulation.seed+1), splitMix(simulation.seed+2)
}

//go:nosplit
func splitMix(x uint64) uint64 {
	x *= 0x9e3779b97f4a7c15
	x = (x ^ x>>30) * 0xbf58476d1ce4e5b9
	x = (x ^ x>>27) * 0x94d049bb133111eb
	return x ^ x>>31
}

func scheduleRand(bubble *synctestBubble) uint32 {
	if !simulation.on || bubble == nil {
		return cheaprand()
	}
	simulation.schedule++
	return uint32(splitMix(simulation.schedule))
}

// mayPreempt interrupts a simulation only if it hangs for a minute, so that the timeout of the test can print the stacks.
func mayPreempt(now int64) bool {
	if simulation.seen != simulation.schedule {
		simulation.seen, simulation.seenAt = simulation.schedule, now
	}
	return !simulation.on || now-simulation.seenAt > 60e9
}

// hashRand has no state, so a map that only the first seed of a process creates changes nothing that follows.
//
//go:nosplit
func hashRand() (uint64, bool) {
	gp := getg()
	if simulation.on && gp.bubble != nil {
		return splitMix(simulation.seed + uint64(gp.bubble.now)), true
	}
	initializing := gp.goid == 1 && gp.lockedm != 0
	return splitMix(1), initializing
}

//go:linkname userRand
func userRand() uint64 {
	if !simulation.on || getg().bubble == nil {
		return threadRand()
	}
	simulation.user++
	return splitMix(simulation.user)
}
`
