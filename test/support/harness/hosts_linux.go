package harness

import (
	"fmt"
	"os"
	"runtime"

	"golang.org/x/sys/unix"
)

// enter runs f within the host. Sockets that f opens and processes that f starts belong to the host.
func (h *host) enter(f func()) error {
	inside, err := os.Open("/var/run/netns/" + h.name)
	if err != nil {
		return fmt.Errorf("open host: %w", err)
	}
	defer inside.Close()
	runtime.LockOSThread()
	outside, err := os.Open("/proc/thread-self/ns/net")
	if err != nil {
		runtime.UnlockOSThread()
		return fmt.Errorf("open own host: %w", err)
	}
	defer outside.Close()
	if err := unix.Setns(int(inside.Fd()), unix.CLONE_NEWNET); err != nil {
		runtime.UnlockOSThread()
		return fmt.Errorf("enter host: %w", err)
	}
	f()
	if err := unix.Setns(int(outside.Fd()), unix.CLONE_NEWNET); err != nil {
		return fmt.Errorf("leave host: %w", err) // the thread stays locked, so that nothing else runs there
	}
	runtime.UnlockOSThread()
	return nil
}

// openDevice makes a device of a host whose packets are read and written by this process.
func (h *host) openDevice(name string) (*os.File, error) {
	fd := -1
	var err error
	if entered := h.enter(func() { fd, err = unix.Open("/dev/net/tun", unix.O_RDWR|unix.O_NONBLOCK|unix.O_CLOEXEC, 0) }); entered != nil {
		return nil, entered
	}
	if err != nil {
		return nil, fmt.Errorf("open /dev/net/tun: %w", err)
	}
	request, err := unix.NewIfreq(name)
	if err == nil {
		request.SetUint16(unix.IFF_TUN | unix.IFF_NO_PI)
		err = unix.IoctlIfreq(fd, unix.TUNSETIFF, request)
	}
	if err != nil {
		_ = unix.Close(fd) // the first error is returned
		return nil, fmt.Errorf("make device %s: %w", name, err)
	}
	return os.NewFile(uintptr(fd), name), nil
}
