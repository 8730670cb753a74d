//go:build !linux

package drain

import "net"

// StopHandshakes needs the socket filters of Linux.
func StopHandshakes(net.Listener) {}
