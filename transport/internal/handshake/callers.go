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
	// servedFor is for how long one request shows that some caller at an address accepts the certificate.
	servedFor = 10 * time.Second
	// mostSpares is how many unused connections a working pool may drop at once, as when its process exits.
	mostSpares = 32
	// mostTimeouts is how many handshakes a working caller may break off within servedFor.
	mostTimeouts = 2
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
	served           time.Time // when a connection last brought its first request
	spares           int       // how many dropped connections its requests still excuse
	closes, timeouts tally
}

// A tally counts events in fixed windows.
type tally struct {
	since time.Time
	count int
}

// add counts an event, and returns the count of its window.
func (t *tally) add(window time.Duration) int {
	if time.Since(t.since) >= window {
		*t = tally{since: time.Now()}
	}
	t.count++
	return t.count
}

// An ending describes a connection that was closed without a request.
type ending struct {
	cause     Cause
	completed bool // the handshake was complete
	dropped   bool // as in conn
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
	c := cs.of(addr)
	if time.Since(c.served) >= servedFor {
		c.spares = 0
	}
	c.served = time.Now()
	c.spares = min(c.spares+1, mostSpares)
}

// hangUp notes a connection that was closed without a request, and reports whether that is a failure.
func (cs *callers) hangUp(addr netip.Addr, e ending) bool {
	cs.mu.Lock()
	defer cs.mu.Unlock()
	c := cs.of(addr)
	closes := c.closes.add(time.Second)
	if time.Since(c.served) < servedFor {
		return e.dropped && !c.excuseDrop(e.completed)
	}
	mayBeProbe := e.completed && e.cause == Closed && !e.dropped
	return !mayBeProbe || closes > mostProbes
}

// excuseDrop reports whether a working caller can account for one more dropped connection. That has bounds, since another
// program at the same address may have the wrong CA.
func (c *caller) excuseDrop(completed bool) bool {
	if c.spares == 0 {
		return false
	}
	c.spares--
	return completed || c.timeouts.add(servedFor) <= mostTimeouts
}
