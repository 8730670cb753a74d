//go:build !linux

package resp

import "net"

func cork(*net.TCPConn) {}
