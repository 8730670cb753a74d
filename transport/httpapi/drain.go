package httpapi

import (
	"sync"
	"sync/atomic"
	"time"
)

// movesPerSecond bounds the rate at which a draining node closes connections that were opened during the drain. A gateway with a
// fixed list of nodes reconnects to the same one, and a connection per request would exhaust its ports and waste CPU time on TLS.
const movesPerSecond = 500

// A drain decides which responses of a stopping node end their connection.
type drain struct {
	begun atomic.Pointer[time.Time] // nil before Drain

	mu     sync.Mutex // guards what follows
	second time.Time  // start of the current second
	moved  int        // responses in that second on connections opened after Drain; the first movesPerSecond close theirs
}

// Drain makes responses end their connections from now on, while the server keeps accepting new ones. A load balancer diverts only
// new connections, so callers would otherwise stay until Close, which can cut off a request that is just being sent.
func (s *Server) Drain() {
	s.drain.begun.CompareAndSwap(nil, new(time.Now()))
}

// ends reports whether a response ends the connection that was opened at the given time.
func (d *drain) ends(opened time.Time) bool {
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
