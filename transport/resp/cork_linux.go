package resp

import (
	"net"
	"syscall"
)

// cork holds back what is written until the connection is closed for writing. If that fails, it is only sent earlier.
func cork(c *net.TCPConn) {
	if raw, err := c.SyscallConn(); err == nil {
		_ = raw.Control(func(fd uintptr) { _ = syscall.SetsockoptInt(int(fd), syscall.IPPROTO_TCP, syscall.TCP_CORK, 1) })
	}
}
