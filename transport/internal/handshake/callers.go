package handshake

import (
	"net/netip"
	"sync"
	"time"
)

// Some callers verify the certificate only after the handshake, and then close the connection without an alert. But so do
// health checks, and connection pools that have opened too many. Those end TLS properly or reset the connection, whereas nginx
// and Node.js just drop it. For other callers, these constants tell the cases apart.
const (
	// promptly is within how long of its first byte such a caller closes the connection.
	promptly = 2 * time.Second
	// servedFor is for how long one request shows that an address accepts the certificate.
	servedFor = 10 * time.Second
	// mostProbes is how many connections in a second a health check may account for.
	mostProbes = 3
	// mostCallers bounds the addresses that are remembered.
	mostCallers = 1024
)

// callers remembers how the latest connections from each address have begun.
type callers struct {
	mu    sync.Mutex // guards known
	known map[netip.Addr]*caller
}

type caller struct {
	served time.Time // when a connection last brought its first request
	second time.Time // since when closes are counted
	closes int
}

func (cs *callers) of(addr netip.Addr) *caller {
	if cs.known[addr] == nil {
		if cs.known == nil || len(cs.known) == mostCallers {
			cs.known = map[netip.Addr]*caller{}
		}
		cs.known[addr] = &caller{}
	}
	return cs.known[addr]
}

func (cs *callers) serve(addr netip.Addr) {
	cs.mu.Lock()
	defer cs.mu.Unlock()
	cs.of(addr).served = time.Now()
}

// hangUp notes a connection that was closed without a request, and reports whether that is a failure.
func (cs *callers) hangUp(addr netip.Addr, mayBeProbe bool) bool {
	cs.mu.Lock()
	defer cs.mu.Unlock()
	c, now := cs.of(addr), time.Now()
	if now.Sub(c.second) >= time.Second {
		c.second, c.closes = now, 0
	}
	c.closes++
	return now.Sub(c.served) >= servedFor && (!mayBeProbe || c.closes > mostProbes)
}
