package loadgen

import (
	"context"
	"fmt"
	"os"
	"time"

	"golang.org/x/sys/unix"
)

// A kernelAlarm is a timerfd, which is precise to microseconds. The error of Go's timers would be larger than the latency
// that is measured. A goroutine waits for it in the network poller, so no thread is blocked.
type kernelAlarm struct {
	fd   int
	file *os.File // of fd
	stop func() bool
}

func newPreciseAlarm(ctx context.Context) (alarm, error) {
	fd, err := unix.TimerfdCreate(unix.CLOCK_MONOTONIC, unix.TFD_NONBLOCK|unix.TFD_CLOEXEC)
	if err != nil {
		return nil, fmt.Errorf("create timer: %w", err)
	}
	a := &kernelAlarm{fd: fd, file: os.NewFile(uintptr(fd), "timer")}
	a.stop = context.AfterFunc(ctx, func() { _ = a.file.SetReadDeadline(time.Now()) }) // fails only after Close
	return a, nil
}

func (a *kernelAlarm) sleepUntil(at time.Time) error {
	in := unix.ItimerSpec{Value: unix.NsecToTimespec(int64(max(time.Until(at), 1)))} // 0 would disarm the timer
	if err := unix.TimerfdSettime(a.fd, 0, &in, nil); err != nil {
		return err
	}
	var expirations [8]byte
	_, err := a.file.Read(expirations[:])
	return err
}

func (a *kernelAlarm) Close() error {
	a.stop()
	return a.file.Close()
}
