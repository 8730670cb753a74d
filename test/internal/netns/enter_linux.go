package netns

import (
	"fmt"
	"os"
	"runtime"

	"golang.org/x/sys/unix"
)

func (ns Namespace) enter(f func() error) error {
	inside, err := os.Open("/var/run/netns/" + string(ns))
	if err != nil {
		return fmt.Errorf("open namespace: %w", err)
	}
	defer inside.Close()
	runtime.LockOSThread()
	outside, err := os.Open("/proc/thread-self/ns/net")
	if err != nil {
		runtime.UnlockOSThread()
		return fmt.Errorf("open own namespace: %w", err)
	}
	defer outside.Close()
	if err := unix.Setns(int(inside.Fd()), unix.CLONE_NEWNET); err != nil {
		runtime.UnlockOSThread()
		return fmt.Errorf("enter namespace: %w", err)
	}
	failure := f()
	if err := unix.Setns(int(outside.Fd()), unix.CLONE_NEWNET); err != nil {
		return fmt.Errorf("leave namespace: %w", err) // the thread stays locked, so that nothing else runs there
	}
	runtime.UnlockOSThread()
	return failure
}
