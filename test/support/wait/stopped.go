//go:build unix

package wait

import (
	"syscall"
	"testing"
	"time"
)

// Stopped waits until all threads of a child process have obeyed a SIGSTOP. On a busy machine they go on for
// milliseconds after the signal was sent. The kernel reports each stop once.
func Stopped(tb testing.TB, limit time.Duration, pid int) {
	tb.Helper()
	For(tb, limit, "a process to stop", func() bool {
		var status syscall.WaitStatus
		changed, err := syscall.Wait4(pid, &status, syscall.WUNTRACED|syscall.WNOHANG, nil)
		if err != nil || changed == pid && (status.Exited() || status.Signaled()) {
			tb.Fatalf("process %d has ended instead of stopping: status %#x, error %v", pid, status, err)
		}
		return changed == pid
	})
}
