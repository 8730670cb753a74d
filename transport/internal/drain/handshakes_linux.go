package drain

import (
	"net"
	"syscall"

	"golang.org/x/sys/unix"
)

// dropSYN is a socket filter that drops the first packet of a TCP handshake.
var dropSYN = []unix.SockFilter{
	{Code: unix.BPF_LD | unix.BPF_B | unix.BPF_ABS, K: 13},         // the flags of the TCP header
	{Code: unix.BPF_JMP | unix.BPF_JSET | unix.BPF_K, K: 2, Jf: 1}, // SYN
	{Code: unix.BPF_RET | unix.BPF_K, K: 0},
	{Code: unix.BPF_RET | unix.BPF_K, K: 1<<32 - 1},
}

// StopHandshakes lets a TCP listener begin no more connections, so that its queue can be emptied before it is closed.
// Closing resets the connections in that queue, and a balancer cannot repeat a POST that it has sent on one. An ignored
// handshake is instead repeated after a second, and then refused. With Multipath TCP, which is Go's default, nothing happens.
func StopHandshakes(l net.Listener) {
	socket, ok := l.(syscall.Conn)
	if !ok {
		return
	}
	raw, err := socket.SyscallConn()
	if err != nil {
		return
	}
	_ = raw.Control(func(fd uintptr) {
		_ = unix.SetsockoptSockFprog(int(fd), unix.SOL_SOCKET, unix.SO_ATTACH_FILTER, &unix.SockFprog{Len: uint16(len(dropSYN)), Filter: &dropSYN[0]})
	})
}
