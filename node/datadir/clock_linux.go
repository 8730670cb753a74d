package datadir

import (
	"os"
	"strings"
	"sync"
	"time"

	"golang.org/x/sys/unix"
)

// bootID is read once, since it stays the same as long as the machine runs.
var bootID = sync.OnceValue(func() string {
	id, _ := os.ReadFile("/proc/sys/kernel/random/boot_id") // without a boot id, Clock.since uses the wall clock
	return strings.TrimSpace(string(id))
})

func realClock() Clock {
	var up unix.Timespec
	if unix.ClockGettime(unix.CLOCK_BOOTTIME, &up) != nil {
		return Clock{Wall: time.Now()}
	}
	return Clock{Boot: bootID(), Up: time.Duration(up.Nano()), Wall: time.Now()}
}
