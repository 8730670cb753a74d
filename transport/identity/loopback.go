package identity

import (
	"fmt"
	"sync/atomic"
)

// suspiciousRun is how many consecutive requests of a proxy must name a loopback client to cause a warning. A manual
// test sends fewer, and real traffic resets the count between local health probes.
const suspiciousRun = 20

// loopbackRuns counts consecutive requests with a loopback client, by the last byte of the proxy's address. A fixed
// array needs no lock or eviction.
type loopbackRuns [256]atomic.Uint32

// watchLoopback warns if a trusted proxy keeps naming a loopback address as its client. The likely cause is another hop
// on the proxy's host, such as Traefik's internal router or a tunnel.
func (r *Resolver) watchLoopback(e Evidence, c Client) {
	if len(e.ForwardedFor) == 0 || !r.IsProxy(e.Peer) {
		return
	}
	switch run := &r.loopbackRuns[e.Peer.As16()[15]]; {
	case !c.Addr.IsLoopback():
		if run.Load() != 0 {
			run.Store(0)
		}
	case run.Add(1)%suspiciousRun == 0:
		remedy := "add that address to --trusted-proxies"
		if r.IsProxy(c.Addr) {
			remedy = "make the proxy pass on the client address that this hop reports"
		}
		r.advise(fmt.Sprintf("the trusted proxy %v keeps naming the loopback address %v as its client, so all its clients may share one bucket: "+
			"if requests pass another hop on its host, as with Traefik, %s", normalize(e.Peer), c.Addr, remedy))
	}
}
