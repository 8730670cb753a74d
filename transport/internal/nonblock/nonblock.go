// Package nonblock reads and writes TCP connections without involving Go's scheduler in each system call.
//
// Sockets are non-blocking, yet package net announces each read and write to the runtime as a call that may block. In a
// process that has just been idle, this wakes the monitor thread (sysmon), which then polls every 20 µs and gives the
// processor to another thread if a call outlasts one poll. A node is often idle between two checks, so it would pay for
// these wakeups all the time. A connection of this package reads and writes with raw system calls, which the runtime does
// not see. It still waits in the network poller, so deadlines and Close work as for any net.Conn.
package nonblock

import "net"

// Listen returns a listener that applies Wrap to each accepted connection. It returns nil for nil.
func Listen(l net.Listener) net.Listener {
	if l == nil {
		return nil
	}
	return listener{l}
}

type listener struct{ net.Listener }

func (l listener) Accept() (net.Conn, error) {
	c, err := l.Listener.Accept()
	if err != nil {
		return nil, err
	}
	return Wrap(c), nil
}
