package handshake

import (
	"net/netip"
	"sync"
	"time"
)

// Some callers verify the certificate only after the handshake, and reject it by closing the connection without an
// alert. Health checks and connection pools also close unused connections, but with a close_notify or a reset, whereas
// nginx and Node.js send neither. For other callers, the thresholds below tell a rejection from a harmless close.
const (
	// promptly is how soon after its first byte a connection must close to count as a rejected certificate.
	promptly = 2 * time.Second
	// servedFor is how long an address is assumed to accept the certificate after it has sent a request.
	servedFor = 10 * time.Second
	// mostSpares is how many unused connections a client that also sends requests may close abruptly, as its connection
	// pool does at exit. Further ones are reported as failed handshakes.
	mostSpares = 32
	// mostTimeouts is how many handshakes a client that also sends requests may abort within servedFor. Further ones are
	// reported as failures.
	mostTimeouts = 2
	// mostProbes is how many unused connections per second an address may close cleanly and still pass for a health
	// check. Further ones are reported as failed handshakes.
	mostProbes = 3
	// mostCallers bounds the addresses that are remembered.
	mostCallers = 1024
)

// callers tracks, per address, whether recent connections have sent a request or were closed unused.
type callers struct {
	mu    sync.Mutex // guards known
	known map[netip.Addr]*caller
}

type caller struct {
	served           time.Time // when a new connection from this address last sent a request
	spares           int       // how many more abrupt closes of unused connections are tolerated; each used connection adds 1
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
	dropped   bool // closed without a TLS close_notify or a TCP reset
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

// hangUp notes a connection that was closed without a request, and reports whether it counts as a failed handshake.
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

// excuseDrop reports whether to tolerate one more dropped connection from an address that also sends requests. The
// tolerance is bounded, since another program at that address may have the wrong CA.
func (c *caller) excuseDrop(completed bool) bool {
	if c.spares == 0 {
		return false
	}
	c.spares--
	return completed || c.timeouts.add(servedFor) <= mostTimeouts
}
