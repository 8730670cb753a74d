package resp

import (
	"net"
	"syscall"
)

// cork sets TCP_CORK, which holds back writes until CloseWrite. A failure is harmless: the data is only sent earlier.
func cork(c *net.TCPConn) {
	if raw, err := c.SyscallConn(); err == nil {
		_ = raw.Control(func(fd uintptr) { _ = syscall.SetsockoptInt(int(fd), syscall.IPPROTO_TCP, syscall.TCP_CORK, 1) })
	}
}
