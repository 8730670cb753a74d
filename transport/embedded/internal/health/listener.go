package health

import (
	"context"
	"net"
	"sync"
	"time"
)

// DelayAccept returns a listener whose first Accept blocks while shouldWait returns true, for at most timeout or until
// the listener is closed. Connections wait in the kernel's backlog meanwhile, so the delay costs later requests nothing.
func DelayAccept(l net.Listener, shouldWait func() bool, timeout time.Duration) net.Listener {
	untilClose, cancelWait := context.WithCancel(context.Background())
	wait := func() {
		ctx, cancel := context.WithTimeout(untilClose, timeout)
		defer cancel()
		for shouldWait() && ctx.Err() == nil {
			time.Sleep(2 * time.Millisecond)
		}
	}
	return &delayedListener{Listener: l, waitOnce: sync.OnceFunc(wait), cancelWait: cancelWait}
}

type delayedListener struct {
	net.Listener
	waitOnce   func()
	cancelWait func()
}

func (l *delayedListener) Accept() (net.Conn, error) {
	l.waitOnce()
	return l.Listener.Accept()
}

func (l *delayedListener) Close() error {
	defer l.cancelWait()
	return l.Listener.Close()
}
