// Package drain moves HTTP callers off a stopping node, for the HTTP API and the proxy.
package drain

import (
	"sync"
	"sync/atomic"
	"time"
)

// movesPerSecond bounds the rate at which a draining node closes connections that were opened during the drain. A gateway with a
// fixed list of nodes reconnects to the same one, and a connection per request would exhaust its ports and waste CPU time on TLS.
const movesPerSecond = 500

// A Drain decides which responses of a stopping node end their connection.
type Drain struct {
	begun atomic.Pointer[time.Time] // nil before Begin

	mu     sync.Mutex // guards what follows
	second time.Time  // start of the current second
	moved  int        // responses in that second on connections opened after Begin; the first movesPerSecond close theirs
}

// Begin makes responses end their connections from now on, while the server keeps accepting new ones. A load balancer diverts only
// new connections, so callers would otherwise stay until Close, which can cut off a request that is just being sent.
func (d *Drain) Begin() {
	d.begun.CompareAndSwap(nil, new(time.Now()))
}

// Ends reports whether a response ends the connection that was opened at the given time.
func (d *Drain) Ends(opened time.Time) bool {
	begun := d.begun.Load()
	if begun == nil {
		return false
	}
	if opened.Before(*begun) {
		return true
	}
	d.mu.Lock()
	defer d.mu.Unlock()
	if now := time.Now(); now.Sub(d.second) >= time.Second {
		d.second, d.moved = now, 0
	}
	d.moved++
	return d.moved <= movesPerSecond
}
