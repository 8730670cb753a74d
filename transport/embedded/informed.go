package embedded

import (
	"context"
	"net"
	"sync"
	"time"
)

// leastHold is for how long a starting node may keep its first clients waiting, unless its timeout is longer.
const leastHold = time.Second

// holdUntilInformed returns a listener that accepts nothing while the edits of the cluster are on their way. Without them the node would
// let banned keys pass, and not every caller waits until it is ready. Connections wait in the backlog, so later checks pay nothing.
func (n *Node) holdUntilInformed(port net.Listener) net.Listener {
	if port == nil {
		return nil
	}
	open, release := context.WithCancel(context.Background())
	return &heldListener{Listener: port, release: release, hold: sync.OnceFunc(func() {
		ctx, cancel := context.WithTimeout(open, max(leastHold, n.config.ForwardTimeout))
		defer cancel()
		for n.members.AwaitsShared() && ctx.Err() == nil {
			time.Sleep(2 * time.Millisecond)
		}
	})}
}

type heldListener struct {
	net.Listener
	hold    func() // blocks the first time
	release func() // ends that
}

func (l *heldListener) Accept() (net.Conn, error) {
	l.hold()
	return l.Listener.Accept()
}

func (l *heldListener) Close() error {
	defer l.release()
	return l.Listener.Close()
}
