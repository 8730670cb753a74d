//go:build !linux

package nonblock

import "net"

// Wrap returns c: only Linux has a stable interface for raw system calls.
func Wrap(c net.Conn) net.Conn { return c }

// PeerClosed returns false: only Linux reports a close that is behind unread data.
func PeerClosed(net.Conn) bool { return false }
