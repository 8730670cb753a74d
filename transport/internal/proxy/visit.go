package proxy

import (
	"context"
	"errors"
	"net"
	"net/http"
	"net/http/httptrace"
	"net/http/httputil"
	"net/netip"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"github.com/tokenring/tokenring/bucket"
	"github.com/tokenring/tokenring/node"
	"github.com/tokenring/tokenring/transport/identity"
	"github.com/tokenring/tokenring/transport/internal/admission"
	"github.com/tokenring/tokenring/transport/internal/gateway"
	"github.com/tokenring/tokenring/transport/request"
)

// A visit is one request, from its headers to the end of its response.
type visit struct {
	*port
	w    http.ResponseWriter
	r    *http.Request
	conn *visitorConn

	evidence  identity.Evidence
	client    netip.Addr
	preflight bool

	call       gateway.Call
	verdict    request.Response // without an Answer if there was no check
	lacksLimit bool             // a limit is not defined, and was left out
	counted    bool             // the check has allowed the request, and was not refunded
	reached    atomic.Bool      // the application may have received the request

	release   func()      // frees the slots of concurrency limits, and may be called again; nil if there are none
	stopWatch func() bool // undoes endAtShutdown; may be nil
}

func (p *port) ServeHTTP(w http.ResponseWriter, r *http.Request) {
	p.running.Add(1)
	defer p.running.Add(-1)
	v := &visit{port: p, w: w, r: r, conn: r.Context().Value(connKey{}).(*visitorConn)}
	if r.ProtoMajor == 1 && r.ContentLength != 0 {
		v.conn.advance(complete, inBody)
	}
	v.identify()
	if r.Method == http.MethodConnect {
		v.fail(noTunnel)
		return
	}
	if v.hasLooped() {
		p.problems.Warn("requests come back to the proxy: --to must be the application, and not a gateway in front of the proxy")
		v.fail(looped)
		return
	}
	leave, hasRoom := p.requests.Enter(v.client)
	if !hasRoom {
		v.fail(overloaded)
		return
	}
	defer leave()
	defer v.finish()
	v.preflight = v.isPreflight()
	if v.preflight || v.check() {
		v.forward()
	}
}

func (v *visit) identify() {
	peer, _ := netip.ParseAddrPort(v.r.RemoteAddr) // invalid unless the listener is TCP
	has := func(name string) bool { return v.r.Header.Get(name) != "" }
	e := identity.Evidence{Peer: peer.Addr(), ForwardedFor: v.r.Header.Values(v.quiet.Header())}
	e.Passed = len(e.ForwardedFor) == 0 && (has(realIP) || v.quiet.PassedOn(has))
	v.evidence = e
	v.client = v.quiet.Resolve(e.Peer, e.ForwardedFor).Addr
}

// hasLooped reports whether the request has passed this port twice. Once is no proof, since an application may call its
// own site with its visitor's headers.
func (v *visit) hasLooped() bool {
	return strings.Count(strings.Join(v.r.Header[cdnLoop], ","), v.name) >= 2
}

// isPreflight reports whether the request is what a browser sends before a cross-origin call. That has no body and no credentials.
func (v *visit) isPreflight() bool {
	has := func(name string) bool { return len(v.r.Header.Values(name)) > 0 }
	if v.r.Method != http.MethodOptions || !has("Origin") || !has("Access-Control-Request-Method") {
		return false
	}
	hasKey := slices.ContainsFunc(v.Limits, func(limit string) bool { return has(v.config.Identify(limit)) })
	return v.r.ContentLength == 0 && !hasKey && !has("Cookie") && !has("Authorization") && !has("X-Api-Key") && !has("Upgrade")
}

// longestWait lets the max_wait of the limit decide how long a request is delayed.
var longestWait = bucket.LongestWait.Milliseconds()

// check reports whether the request may pass. If not, it has responded.
func (v *visit) check() bool {
	names := v.Limits
	err := v.decide(names)
	// An undefined limit fails the whole check, which then takes nothing. The other limits must still apply.
	for undefined := undefinedIn(err); slices.Contains(names, undefined); undefined = undefinedIn(err) {
		v.limitProblems.Warn("a limit of the proxy is not defined: define it, or correct --limit", "limit", undefined)
		v.verdict = request.Response{}
		v.lacksLimit = true
		if v.config.FailClosed {
			v.fail(unchecked)
			return false
		}
		names = slices.DeleteFunc(slices.Clone(names), func(name string) bool { return name == undefined })
		if len(names) == 0 {
			return true
		}
		err = v.decide(names)
	}
	if err != nil {
		v.limitProblems.Warn("the proxy has refused a request that cannot be checked", "error", err)
		v.verdict = request.Response{}
		v.fail(malformed)
		return false
	}
	if !v.verdict.Allowed {
		v.deny()
		return false
	}
	v.counted = true
	v.holdSlots()
	return true
}

// undefinedIn returns the limit that an error calls undefined, or "".
func undefinedIn(err error) string {
	if e, ok := errors.AsType[*node.UnknownLimitError](err); ok {
		return e.Name
	}
	return ""
}

// decide checks some limits, and sets v.verdict.
func (v *visit) decide(names []string) (err error) {
	asked := admission.GatewayRequest{Limits: names}
	if slices.ContainsFunc(names, v.config.Reserves) {
		asked.MaxWaitMS = &longestWait
	}
	c, sent := &v.call, sentHeaders{v.r}
	c.Checks, c.Address, err = v.decider.Gate.AppendForGateway(nil, v.evidence, sent, asked)
	if err != nil {
		return err
	}
	// The check outlives a visitor who leaves, since it may take a slot that has to be released. No trace is continued: even
	// a trusted gateway passes on the traceparent of its visitors.
	ctx, span := v.config.Tracer.StartHTTP(context.Background(), []byte(v.r.Method), "proxy", sent, func() bool { return false })
	defer span.End()
	c.Answers, c.Visitor, c.Span = make([]node.Answer, len(c.Checks)), v, span
	v.verdict = v.decider.Decide(ctx, c)
	return v.verdict.Err
}

// Watch implements gateway.Watcher.
func (v *visit) Watch() (gone <-chan struct{}, stop func()) { return v.r.Context().Done(), func() {} }

// holdSlots renews the lease of the check, if it has one, until v.release is called.
func (v *visit) holdSlots() {
	lease := v.verdict.Lease
	if lease == "" {
		return
	}
	held, stop := context.WithCancel(context.Background())
	gate := v.decider.Gate
	go func() {
		renewals := time.Tick(admission.Hold(v.call.Answers) / 3) // so that the lease survives one failed renewal
		for {
			select {
			case <-held.Done():
				return
			case <-renewals:
				_ = gate.Lease(held, bucket.OpRenew, lease) // like the release, it fails only if the lease has ended
			}
		}
	}()
	v.release = sync.OnceFunc(func() {
		stop()
		_ = gate.Lease(context.Background(), bucket.OpRelease, lease)
	})
}

// flushInterval is how long the first part of a slow response of known length waits in a buffer. Streams never wait.
const flushInterval = 100 * time.Millisecond

func (v *visit) forward() {
	trace := &httptrace.ClientTrace{
		GetConn: func(string) { v.reached.Store(false) }, // again for a repeat, after a kept connection was found closed
		GotConn: func(httptrace.GotConnInfo) { v.reached.Store(true) },
	}
	p := httputil.ReverseProxy{
		Rewrite:        v.rewrite,
		Transport:      v.application.transportFor(v.r),
		ModifyResponse: v.respond,
		ErrorHandler:   v.giveUp,
		FlushInterval:  flushInterval,
		BufferPool:     buffers,
		ErrorLog:       v.http.ErrorLog,
	}
	w := v.w
	if !v.r.ProtoAtLeast(1, 1) {
		w = finalOnly{w}
	}
	p.ServeHTTP(w, v.r.WithContext(httptrace.WithClientTrace(v.r.Context(), trace)))
}

// finalOnly drops interim responses, such as 103 Early Hints. A client of HTTP/1.0, as nginx is by default, would take one for the response.
type finalOnly struct{ http.ResponseWriter }

func (w finalOnly) WriteHeader(status int) {
	if status >= http.StatusOK {
		w.ResponseWriter.WriteHeader(status)
	}
}

func (w finalOnly) Unwrap() http.ResponseWriter { return w.ResponseWriter }

// respond prepares the application's response for the visitor.
func (v *visit) respond(res *http.Response) error {
	v.settle(res.StatusCode)
	if v.preflight {
		dropContent(res)
	}
	v.addLimitHeaders(res.Header)
	if res.StatusCode == http.StatusSwitchingProtocols {
		v.endAtShutdown(res)
		return nil
	}
	if strings.HasPrefix(res.Header.Get("Content-Type"), "text/event-stream") {
		v.endAtShutdown(res)
	}
	if res.Header["Content-Type"] == nil {
		v.w.Header()["Content-Type"] = nil // or net/http would guess one
	}
	if v.release != nil {
		res.Body = endingBody{res.Body, v.release} // so that the visitor's next request finds the slot free
	}
	v.closeIfDue()
	return nil
}

// giveUp responds to a request that got no response from the application.
func (v *visit) giveUp(_ http.ResponseWriter, _ *http.Request, err error) {
	netErr, _ := errors.AsType[net.Error](err)
	f, byVisitor := unreachable, true
	switch {
	case v.conn.isIn(stalled):
		f = slowUpload
	case v.r.Context().Err() != nil, errors.Is(err, errUpload):
		f = malformed // or the visitor has left, and reads no status
	case netErr != nil && netErr.Timeout():
		f, byVisitor = late, false
	default:
		byVisitor = false
	}
	// A visitor cannot avoid being counted by cutting off a request that the application works on.
	if !v.reached.Load() {
		v.refund()
	} else if !byVisitor {
		v.settle(f.status)
	}
	if !byVisitor {
		v.problems.Warn("the application does not respond: start it, or correct --to or --timeout", "status", f.status, "error", err)
	}
	if v.r.Context().Err() != nil && f != slowUpload {
		panic(http.ErrAbortHandler)
	}
	v.fail(f)
}

// settle refunds the request unless its status counts. It is called before the visitor gets the status, so that the next
// request finds the tokens.
func (v *visit) settle(status int) {
	if v.Counts != nil && !v.Counts(status) {
		v.refund()
	}
}

func (v *visit) refund() {
	if v.counted {
		v.counted = false
		v.config.Refund(context.Background(), v.call.Checks, v.call.Answers)
	}
}

// endAtShutdown ends a response that may have no end of its own, when Server.Close has waited long enough.
func (v *visit) endAtShutdown(res *http.Response) {
	body, isUpgraded := res.Body, res.StatusCode == http.StatusSwitchingProtocols
	v.stopWatch = context.AfterFunc(v.streams, func() {
		_ = body.Close()
		if isUpgraded { // the visitor's half may outlast the application's
			_ = v.conn.Close()
		}
	})
}

// closeIfDue ends the connection after this response if the node is stopping, or if the request's body is still arriving.
// net/http would discard the rest of that body to keep the connection, although the application may still read it.
func (v *visit) closeIfDue() {
	if v.closing.Load() || v.drain.Ends(v.conn.opened) || v.conn.isIn(inBody) {
		v.w.Header().Set("Connection", "close")
	}
}

func (v *visit) finish() {
	if v.stopWatch != nil {
		v.stopWatch()
	}
	if v.release != nil {
		v.release()
	}
}

// sentHeaders implements admission.Headers.
type sentHeaders struct{ r *http.Request }

func (h sentHeaders) Peek(name string) []byte {
	if all := h.PeekAll(name); len(all) > 0 {
		return all[0]
	}
	return nil
}

func (h sentHeaders) PeekAll(name string) (all [][]byte) {
	if strings.EqualFold(name, "Host") { // net/http has moved it out of the headers
		return [][]byte{[]byte(h.r.Host)}
	}
	for _, value := range h.r.Header.Values(name) {
		all = append(all, []byte(value))
	}
	return all
}
