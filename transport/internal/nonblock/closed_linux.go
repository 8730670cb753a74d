package nonblock

import (
	"net"
	"syscall"

	"golang.org/x/sys/unix"
)

// PeerClosed reports whether the other end has closed a connection, or its sending side. It neither reads nor waits. It is
// false if c has no socket, or hides it behind a wrapper without the method NetConn.
func PeerClosed(c net.Conn) (closed bool) {
	switch c := c.(type) {
	case interface{ NetConn() net.Conn }:
		return PeerClosed(c.NetConn())
	case interface{ Raw() net.Conn }: // unwraps a connection that uses the PROXY protocol
		return PeerClosed(c.Raw())
	case syscall.Conn:
		raw, err := c.SyscallConn()
		if err != nil {
			return false
		}
		_ = raw.Control(func(fd uintptr) { // fails if this end is closed
			asked := []unix.PollFd{{Fd: int32(fd), Events: unix.POLLRDHUP}}
			for err = unix.EINTR; err == unix.EINTR; {
				_, err = unix.Poll(asked, 0)
			}
			closed = asked[0].Revents != 0
		})
	}
	return closed
}
