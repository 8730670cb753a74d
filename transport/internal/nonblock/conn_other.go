//go:build !linux

package nonblock

import "net"

// Wrap returns c: only Linux has a stable interface for raw system calls.
func Wrap(c net.Conn) net.Conn { return c }

// PeerClosed returns false: only Linux can tell that the peer has closed a connection that still has unread data.
func PeerClosed(net.Conn) bool { return false }
