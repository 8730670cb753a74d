package embedded

import (
	"log/slog"
	"net/netip"
	"sync"
	"sync/atomic"
	"time"

	"github.com/prometheus/client_golang/prometheus"

	"github.com/tokenring/tokenring/transport/identity"
)

// resolver returns the resolver that finds out which client has sent a request, over HTTP or gRPC.
func (c *Config) resolver(registry prometheus.Registerer, log *slog.Logger) *identity.Resolver {
	return identity.New(identity.Config{
		TrustedProxies: c.TrustedProxies,
		TrustedCallers: c.TrustedCallers,
		TrustClientID:  c.TrustClientID,
		Header:         c.ClientIPHeader,
		Tokens:         c.Tokens,
		Refused:        countUnauthenticated(registry, log),
		Unidentified:   countUnidentified(registry, log),
		Advise:         adviseOnce(log),
	})
}

// reportMissingHeader returns a function that counts requests without the identify header of their limit. Anonymous
// visitors cause them too, so it logs at most one line per header in ten minutes.
func (n *Node) reportMissingHeader() func(limit, header string) {
	var mu sync.Mutex // guards logged
	logged := map[string]time.Time{}
	return func(limit, header string) {
		n.node.CountMissingHeader(limit)
		mu.Lock()
		defer mu.Unlock()
		if time.Since(logged[header]) >= 10*time.Minute {
			logged[header] = time.Now()
			n.log.Warn("a request lacks the identify header of its limit, so it is limited by address: if clients send the header, "+
				"make the gateway forward it. tokenring_identify_missing_total counts these requests", "limit", limit, "header", header)
		}
	}
}

// mostAdvice bounds how many different pieces of advice are logged. Untrusted clients can cause some of them,
// and must not fill the log.
const mostAdvice = 100

// adviseOnce returns a function that logs a piece of advice, but no text twice.
func adviseOnce(log *slog.Logger) func(string) {
	var mu sync.Mutex
	given := map[string]bool{}
	return func(advice string) {
		mu.Lock()
		defer mu.Unlock()
		if !given[advice] && len(given) < mostAdvice {
			given[advice] = true
			log.Warn(advice)
		}
	}
}

// countUnauthenticated returns a function that counts and logs requests without a valid token.
func countUnauthenticated(r prometheus.Registerer, log *slog.Logger) func(netip.Addr, error) {
	const help = "Requests and streams of clients that were refused because they had no valid token."
	return countAndLog(r, "tokenring_unauthenticated_total", help, func(from netip.Addr, err error) {
		log.Warn("refused a client without a valid token: only the metric tokenring_unauthenticated_total has all of them",
			"from", from, "error", err)
	})
}

// countUnidentified returns a function that counts and logs requests for which a trusted proxy has not named
// the client.
func countUnidentified(r prometheus.Registerer, log *slog.Logger) func(netip.Addr, error) {
	const help = "Requests for which a trusted proxy has not sent a readable address of the client."
	return countAndLog(r, "tokenring_unidentified_total", help, func(proxy netip.Addr, err error) {
		log.Warn("a trusted proxy has not sent a readable address of its client, so the last readable address is limited "+
			"instead, without any trust: only the metric tokenring_unidentified_total has all such requests",
			"proxy", proxy, "error", err)
	})
}

// countAndLog returns a function that counts each request that it is called for. It logs at most one in 10
// seconds, since a client can send thousands a second.
func countAndLog(r prometheus.Registerer, name, help string, warn func(netip.Addr, error)) func(netip.Addr, error) {
	const pause = 10 // seconds between two lines
	total := prometheus.NewCounter(prometheus.CounterOpts{Name: name, Help: help})
	r.MustRegister(total)
	var logged atomic.Int64
	return func(from netip.Addr, err error) {
		total.Inc()
		if now, last := time.Now().Unix(), logged.Load(); now-last >= pause && logged.CompareAndSwap(last, now) {
			warn(from, err)
		}
	}
}
