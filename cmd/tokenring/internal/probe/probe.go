// Package probe tests from outside whether a site is rate limited.
//
// It sends rounds of requests. Those of one round are concurrent, so that little refills between them, and each round
// begins when the one before it has ended. Most evidence is the number of tokens left in each response:
//
//   - Other traffic can only lower that number. A number that rises or repeats therefore needs a refill, and if the limit
//     cannot have refilled that much, there are several buckets.
//   - A forged address that the site trusts gets a full bucket every time. One that gets a used bucket was ignored.
//
// Both "limited" and "not limited" need evidence. Without it, the verdict is Unknown.
package probe

import (
	"context"
	"crypto/tls"
	"crypto/x509"
	"math/rand/v2"
	"net/http"
	"net/url"
	"slices"
	"sync"
	"time"
)

const (
	// FewRequests is the maximum number of requests that a probe sends without Config.Exhaust.
	FewRequests = 20
	// Timeout bounds a whole probe.
	Timeout = 25 * time.Second

	trials        = 5  // how many forged requests, and how many unforged ones, retest a suspicious header
	maxConcurrent = 16 // requests in a round

	// A small server drops connections beyond its listen backlog. TCP retries them a second later, when refilled tokens distort
	// the counts. So only this many requests begin together, and each further one waits for a response, or for acceptTime.
	backlog    = 6
	acceptTime = 50 * time.Millisecond
)

// Config describes the requests of a probe.
type Config struct {
	URL         *url.URL
	Method      string
	Header      http.Header    // sent with every request
	Body        string         // sent as a form, unless Header has a Content-Type
	Forge       http.Header    // headers to forge, instead of X-Plan and X-Tier with guessed plan names
	Exhaust     bool           // continue until a request is denied
	MaxRequests int            // the maximum for the whole probe
	RootCAs     *x509.CertPool // nil for those of the system

	// Tests replace the network and the order of requests.
	transport http.RoundTripper
	shuffle   func(n int, swap func(i, j int))
}

// A probe has the responses so far. Only the goroutine of Run changes it.
type probe struct {
	Config
	forgeries []*forgery
	responses responses
	began     time.Time
	elapsed   time.Duration // from began until the end of the last round of requests
	rounds    int
	sent      int
	failure   error // why a request got no response; once set, no further round is sent
}

// Run probes a site.
func Run(ctx context.Context, c Config) Report {
	ctx, cancel := context.WithTimeout(ctx, Timeout)
	defer cancel()
	if c.transport == nil {
		// Without keep-alive, requests spread over all servers behind a TCP load balancer, and net/http never retries one.
		c.transport = &http.Transport{DisableKeepAlives: true, MaxResponseHeaderBytes: 256 << 10, TLSClientConfig: &tls.Config{RootCAs: c.RootCAs}}
	}
	if c.shuffle == nil {
		c.shuffle = rand.Shuffle
	}
	p := &probe{Config: c, forgeries: forgeries(c.Forge), began: time.Now()}
	p.gather(ctx)
	return p.report()
}

// gather sends as many rounds as a verdict needs.
func (p *probe) gather(ctx context.Context) {
	p.send(ctx, plain(1))
	if p.failure != nil || p.redirected() {
		return
	}
	p.send(ctx, plain(3))
	if !p.responses.any(response.hasLimits) {
		p.exhaust(ctx) // without rate limit headers, a forged request's new bucket shows only once ours is empty
	}
	if !p.responses.any(response.showsLimiter) {
		return
	}
	p.send(ctx, slices.Clone(p.forgeries))
	if found := p.judge(); verdictOf(found) != Limited || alsoChecked.in(found) {
		p.send(ctx, append(plain(trials), slices.Repeat([]*forgery{p.suspect()}, trials)...))
	}
	if !verdictOf(p.judge()).Failed() {
		p.exhaust(ctx)
	}
}

// exhaust sends rounds until a request is denied, if the user has asked for that. It stops at a server error.
func (p *probe) exhaust(ctx context.Context) {
	for p.lacksDenial() && p.canSend() && !p.responses.any(response.isServerError) {
		spare := (p.MaxRequests - p.sent) / 4 // leave part of MaxRequests for the forged requests that may follow
		p.send(ctx, plain(max(min(p.sent/2, spare, maxConcurrent), 4)))
	}
}

func (p *probe) lacksDenial() bool { return p.Exhaust && !p.responses.any(response.isDenied) }
func (p *probe) canSend() bool     { return p.failure == nil && p.sent < p.MaxRequests }

// plain returns a round of requests that forge nothing.
func plain(n int) []*forgery { return make([]*forgery, n) }

// send sends one round, or as much of it as MaxRequests allows. The order is random, so that neither a refill nor a load
// balancer's rotation favours the forged requests.
func (p *probe) send(ctx context.Context, round []*forgery) {
	if !p.canSend() {
		return
	}
	p.shuffle(len(round), func(i, j int) { round[i], round[j] = round[j], round[i] })
	round = round[:min(len(round), p.MaxRequests-p.sent)]
	got, errs := make(responses, len(round)), make([]error, len(round))
	var requests sync.WaitGroup
	queued := make(chan struct{}, backlog)
	for i, f := range round {
		queued <- struct{}{}
		requests.Go(func() {
			accepted := sync.OnceFunc(func() { <-queued })
			defer accepted()
			defer time.AfterFunc(acceptTime, accepted).Stop()
			got[i], errs[i] = p.request(ctx, f)
		})
	}
	requests.Wait()
	p.elapsed = time.Since(p.began)
	p.sent += len(round)
	p.rounds++
	for i, r := range got {
		if errs[i] != nil {
			p.failure = errs[i]
			continue
		}
		r.round, r.forgery = p.rounds, round[i]
		r.denied = r.deniedAfter(p.responses)
		p.responses = append(p.responses, r)
	}
}
