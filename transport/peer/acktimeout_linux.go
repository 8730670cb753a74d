package peer

import (
	"net"
	"time"

	"golang.org/x/sys/unix"
)

// ackTimeout is how long sent data may stay unacknowledged before the kernel closes the connection. By default TCP retransmits
// for 15 minutes with exponential backoff, so after an outage of a minute, a connection could take another minute to recover.
// Reconnecting is faster. The timeout allows four attempts, enough for a link that loses a third of its packets.
const ackTimeout = 3 * time.Second

// setAckTimeout sets TCP_USER_TIMEOUT (RFC 5482). If the system refuses it, the default stays.
func setAckTimeout(conn net.Conn) {
	tcp, ok := conn.(*net.TCPConn)
	if !ok {
		return
	}
	if raw, err := tcp.SyscallConn(); err == nil {
		_ = raw.Control(func(fd uintptr) {
			_ = unix.SetsockoptInt(int(fd), unix.IPPROTO_TCP, unix.TCP_USER_TIMEOUT, int(ackTimeout.Milliseconds()))
		})
	}
}
