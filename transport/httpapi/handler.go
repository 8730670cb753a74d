package httpapi

import (
	"bytes"
	"cmp"
	"context"
	"net/netip"
	"strconv"

	"github.com/tokenring/tokenring/node"
	"github.com/tokenring/tokenring/transport/fairqueue"
	"github.com/tokenring/tokenring/transport/identity"
	"github.com/tokenring/tokenring/transport/internal/admission"
	"github.com/tokenring/tokenring/transport/internal/handshake"
	"github.com/tokenring/tokenring/transport/internal/headers"
	"github.com/tokenring/tokenring/transport/internal/tracing"
	"github.com/tokenring/tokenring/transport/request"
)

// The largest bodies of /v1/check and of /v1/checks, in bytes.
const (
	maxCheckBody  = 64 << 10
	maxChecksBody = 1 << 20
)

// An exchange is one request and the reply to it, in a form that does not depend on fasthttp. It is reused
// for other requests.
type exchange struct {
	method, path, query, contentType []byte // belong to fasthttp, and are only valid during the exchange

	conn      *conn
	route     *route          // nil if the path is unknown
	parameter []byte          // the part of path that is the route's parameter
	ctx       context.Context // Server.ctx, with the span
	span      *tracing.Span   // nil unless the request is traced

	body         []byte         // belongs to the exchange
	bodyTurn     fairqueue.Turn // held while a large body is read and handled
	peer         netip.Addr
	local        netip.Addr        // this end of the connection
	certified    bool              // the peer has presented a valid client certificate
	forwardedFor []string          // values of the header in which proxies name the client
	passed       bool              // the request came through a proxy that did not set that header
	sent         admission.Headers // the request headers; owned by fasthttp

	ignoresPrefer bool // it is a batch without the query preferEach

	reply

	recorded int // refused checks of this request that were reported to the refusal monitor
	fields   fields
	checks   []node.Check
	answers  []node.Answer
	wrong    []error // what is wrong with each entry of a batch; nil for the entries that are in checks
}

// A reply is the response to a request.
type reply struct {
	status    int
	mediaType string // Content-Type of the body in out; "" means JSON
	out       []byte
	headers   headers.List
}

var (
	headerAllow        = []byte("Allow")
	headerAuthenticate = []byte("Www-Authenticate")
	headerCacheControl = []byte("Cache-Control")
)

// reset makes x ready for the next request. It keeps the buffers, but none of the data that they referred to.
func (x *exchange) reset() {
	clear(x.checks)
	clear(x.answers)
	clear(x.wrong)
	*x = exchange{
		body:    x.body[:0],
		reply:   reply{out: x.out[:0], headers: x.headers.Emptied()},
		fields:  fields{lastLimit: x.fields.lastLimit},
		checks:  x.checks[:0],
		answers: x.answers[:0],
		wrong:   x.wrong[:0],
	}
}

func (r *reply) fail(e *request.Error) {
	r.status = statusOf(e.Code)
	r.out = append(request.AppendError(r.out[:0], e), '\n')
}

func statusOf(c request.Code) int {
	switch c {
	case request.Unauthenticated:
		return 401
	case request.PermissionDenied:
		return 403
	case request.UnknownLimit, request.NotFound:
		return 404
	case request.MethodNotAllowed:
		return 405
	case request.BodyTooLarge:
		return 413
	case request.UnsupportedMediaType:
		return 415
	case request.Internal:
		return 500
	}
	return 400
}

func (s *Server) getOrPostCheck(x *exchange) error {
	if string(x.method) == "POST" {
		return s.postCheck(x)
	}
	return s.getCheck(x)
}

func (s *Server) getCheck(x *exchange) error {
	if len(x.body) > 0 {
		return request.Invalid("a %s request cannot have a body: expected the fields in the query, or a POST request", x.method)
	}
	if err := x.fields.query(x.query); err != nil {
		return err
	}
	return s.check(x)
}

func (s *Server) postCheck(x *exchange) error {
	if err := x.acceptBody(maxCheckBody); err != nil {
		return err
	}
	if len(x.body) > 0 {
		d, err := newDecoder(x.body)
		if err != nil {
			return err
		}
		if wrong, err := d.check(&x.fields); err != nil || wrong != nil {
			return cmp.Or(err, wrong)
		}
		if err := d.end(); err != nil {
			return err
		}
	}
	return s.check(x)
}

// acceptBody checks a POST request before its body is decoded: the size, the type, and that there is no
// query.
func (x *exchange) acceptBody(most int) error {
	if len(x.body) > most {
		return &request.Error{Code: request.BodyTooLarge, Message: "the body has " + strconv.Itoa(len(x.body)) +
			" bytes: expected at most " + strconv.Itoa(most)}
	}
	mediaType, _, _ := bytes.Cut(x.contentType, []byte(";"))
	if len(x.contentType) > 0 && !bytes.EqualFold(bytes.TrimSpace(mediaType), []byte("application/json")) {
		return &request.Error{Code: request.UnsupportedMediaType, Message: "Content-Type is " +
			request.Quote(string(x.contentType)) + ": expected application/json, or no Content-Type"}
	}
	if len(x.query) > 0 {
		return request.Invalid("a POST request cannot have a query: expected the fields in a JSON body, or a GET request")
	}
	return nil
}

// check decides the check that was decoded into x.fields, and writes the response. Both GET and POST requests to
// /v1/check end here.
func (s *Server) check(x *exchange) error {
	client, err := s.admitAndBuildChecks(x)
	if err != nil {
		s.refused(x, &x.fields.Request, err)
		return err
	}
	if err := x.dropAbandoned(); err != nil {
		return err
	}
	res := s.decide(x, client)
	if res.Err != nil {
		return res.Err
	}
	if err := s.releaseAbandoned(x, res.Lease, x.checks, x.answers); err != nil {
		return err
	}
	s.writeDecision(x, &res)
	return nil
}

// admitAndBuildChecks identifies the client, and turns x.fields into x.checks: one check for each limit that the
// request names.
func (s *Server) admitAndBuildChecks(x *exchange) (identity.Client, error) {
	client, err := s.admit(x)
	if err == nil {
		x.checks, err = x.fields.AppendItemized(x.checks, client)
	}
	if x.fields.unnamed {
		s.complaints.Warn("a check names a limit that is empty, so the limit default was used: "+
			"a variable may be unset in the caller", "peer", x.peer)
	}
	return client, err
}

// decide passes x.checks through the admission gate to [node.Node.Check], and combines their answers into one response.
func (s *Server) decide(x *exchange, client identity.Client) request.Response {
	x.answers = append(x.answers, make([]node.Answer, len(x.checks))...)
	s.gate.Decide(x.ctx, client, 0, x.checks, x.answers)
	res, _ := request.FirstResponse(x.checks, x.answers)
	return res
}

// writeDecision writes the rate limit headers, the JSON body and the status of a decided check.
func (s *Server) writeDecision(x *exchange, res *request.Response) {
	form := x.preferredForm()
	x.appendDecision(form, res, x.fields.Charge)
	if !form.inlineHeaders {
		x.headers.AddLimits(res, x.fields.Charge)
	}
	s.addHint(x)
	x.out = append(x.out, '\n')
	// A denied charge gets status 200: its tokens were taken anyway, and clients would retry after a 429.
	if !res.Allowed && !x.fields.Charge {
		x.status = 429
	}
}

func (x *exchange) evidence() identity.Evidence {
	return identity.Evidence{Peer: x.peer, Local: x.local, ForwardedFor: x.forwardedFor, Passed: x.passed, Certified: x.certified}
}

// evidenceWithToken returns what identifies the sender, including its Authorization header. Do not use it for a gateway's
// request, where that header comes from the gateway's client.
func (s *Server) evidenceWithToken(x *exchange) identity.Evidence {
	e := x.evidence()
	if s.identity.WantsTokens() {
		e.Authorization = string(x.sent.Peek("Authorization"))
	}
	return e
}

// admit returns the client that sent the request, or an error if that client may not use the API at all.
func (s *Server) admit(x *exchange) (identity.Client, error) {
	client, err := s.gate.Admit(s.evidenceWithToken(x))
	if err != nil {
		x.challenge()
	}
	return client, err
}

// refused reports a failed check to the monitors of refused callers and of TLS handshakes. They record it if a missing
// permission or client certificate may be the cause. check may be nil.
func (s *Server) refused(x *exchange, check *request.Request, err error) {
	e := s.evidenceWithToken(x)
	if x.recorded < admission.MaxRecorded && s.gate.Refused("HTTP", e, check, err) {
		x.recorded++
	}
	if x.conn != nil {
		handshake.ListenerOf(x.conn.Conn).Refused(e, err)
	}
}

// challenge adds the header that requests a token.
func (r *reply) challenge() {
	r.headers.Add(headerAuthenticate, "Bearer")
}

func (s *Server) health(x *exchange) error {
	x.out = append(x.out, `{"status":"ok"}`+"\n"...)
	return nil
}

func (s *Server) ready(x *exchange) error {
	reason := s.notReady()
	if reason == "" {
		x.out = append(x.out, `{"status":"ready"`...)
		if warning := s.warning(); warning != "" {
			x.out = request.AppendString(append(x.out, `,"warning":`...), warning)
		}
		x.out = append(x.out, "}\n"...)
		return nil
	}
	x.status = 503
	x.out = append(x.out, `{"status":"not ready","reason":`...)
	x.out = append(request.AppendString(x.out, reason), "}\n"...)
	return nil
}
