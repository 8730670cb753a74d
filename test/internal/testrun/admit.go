package main

import (
	"context"
	"os"
	"runtime"
	"strconv"
	"strings"
	"time"
)

// A node that gets no CPU for half a second takes that for a fault of its host. So beyond one test for each core, a
// test starts only after the machine had spare time in the last interval.
const (
	interval = 200 * time.Millisecond
	spare    = 0.25 // of all cores
)

// awaitTurn returns when another test may start, or when ctx has ended.
func awaitTurn(ctx context.Context, running func() int, most int) {
	last, since := readCPU(), time.Now()
	for ctx.Err() == nil && running() >= min(runtime.GOMAXPROCS(0), most) {
		time.Sleep(interval / 10)
		if time.Since(since) >= interval {
			now := readCPU()
			if running() < most && now.idle-last.idle >= spare*(now.all-last.all) {
				return
			}
			last, since = now, time.Now()
		}
	}
}

// cpuTime is in ticks since the machine has started.
type cpuTime struct{ idle, all float64 }

// readCPU returns zeros on systems other than Linux, where only -parallel limits the tests.
func readCPU() (t cpuTime) {
	text, _ := os.ReadFile("/proc/stat")
	line, _, _ := strings.Cut(string(text), "\n")
	for i, field := range strings.Fields(line) { // cpu user nice system idle iowait ...
		ticks, _ := strconv.ParseFloat(field, 64)
		if t.all += ticks; i == 2 || i == 4 || i == 5 { // a process with a low priority yields its time
			t.idle += ticks
		}
	}
	return t
}
