package httpapi

import (
	"bytes"
	"context"
	"strconv"
	"strings"
	"time"

	"github.com/tokenring/tokenring/bucket"
	"github.com/tokenring/tokenring/node"
	"github.com/tokenring/tokenring/transport/internal/admission"
	"github.com/tokenring/tokenring/transport/internal/headers"
	"github.com/tokenring/tokenring/transport/internal/nonblock"
	"github.com/tokenring/tokenring/transport/request"
)

// Clients and gateways opt in to these behaviours with the header Prefer (RFC 7240), which older nodes ignore. All are off by default,
// since existing clients may reject unknown response fields, or half-close the connection and still expect the response.
const (
	preferDetails = "details"
	preferRelease = "release-on-close"
	preferDrop    = "drop-on-close"
	preferHints   = "hints"
	preferInline  = "inline-headers"
)

// prefers reports whether the request names a preference.
func (x *exchange) prefers(name string) bool {
	if x.ignoresPrefer {
		return false
	}
	for _, list := range x.sent.PeekAll("Prefer") {
		for item := range bytes.SplitSeq(list, []byte(",")) {
			if bytes.EqualFold(bytes.TrimSpace(item), []byte(name)) {
				return true
			}
		}
	}
	return false
}

// A form says what the JSON of a decision has beside its usual fields.
type form struct{ details, inlineHeaders bool }

func (x *exchange) preferredForm() form {
	return form{x.prefers(preferDetails), x.prefers(preferInline)}
}

// appendDecision adds the JSON of a decided check to the body. It uses x.headers as a buffer, so those must be empty.
func (x *exchange) appendDecision(f form, res *request.Response, charged bool) {
	x.out = request.AppendResponse(x.out, res)
	if f.details {
		x.out = appendDetails(x.out, res)
	}
	if f.inlineHeaders {
		x.headers.AddLimits(res, charged)
		x.out = appendHeaders(x.out, &x.headers)
		x.headers = x.headers.Emptied()
	}
}

// appendHeaders adds to the JSON of a response the headers that its caller passes on to a client.
func appendHeaders(b []byte, list *headers.List) []byte {
	b = append(b[:len(b)-1], `,"headers":{`...) // in place of the closing brace
	for name, value := range list.All() {
		if string(name) == "X-RateLimit-Lease" { // with which that client could release its own slot
			continue
		}
		b = append(request.AppendString(b, string(name)), ':')
		b = append(request.AppendString(b, string(value)), ',')
	}
	return append(bytes.TrimSuffix(b, []byte(",")), "}}"...)
}

// appendDetails adds to the JSON of a response what a client needs to fail over, to renew a lease, to pace itself and to
// watch for a pause.
func appendDetails(b []byte, res *request.Response) []byte {
	results := res.Results
	if results == nil {
		results = []node.Answer{*res.Answer}
	}
	repeatable, canPause := true, false
	for i := range results {
		a := &results[i]
		repeatable = repeatable && (a.Kind == node.Rate || a.Kind == node.Concurrent) && !a.HasLockout
		canPause = canPause || a.CanPause
	}
	b = strconv.AppendBool(append(b[:len(b)-1], `,"repeatable":`...), repeatable) // in place of the closing brace
	if canPause {
		b = append(b, `,"can_pause":true`...)
	}
	if res.Lease != "" {
		b = strconv.AppendInt(append(b, `,"hold_ms":`...), request.InUnits(admission.Hold(results), time.Millisecond), 10)
	}
	if res.Kind == node.Rate && res.FillTime > 0 {
		b = strconv.AppendInt(append(b, `,"fill_time_ms":`...), request.InUnits(res.FillTime, time.Millisecond), 10)
	}
	return append(appendFillTimes(b, results), '}')
}

// appendFillTimes adds to the response how long each limit takes to refill an empty bucket, or 0 if it never refills. It does so
// only for a check of several limits that are all rates. A client uses these times to pace itself while no node responds.
func appendFillTimes(b []byte, results []node.Answer) []byte {
	if len(results) < 2 {
		return b
	}
	for i := range results {
		if results[i].Kind != node.Rate {
			return b
		}
	}
	b = append(b, `,"fill_times_ms":[`...)
	for i := range results {
		b = strconv.AppendInt(b, request.InUnits(max(results[i].FillTime, 0), time.Millisecond), 10)
		b = append(b, ',')
	}
	return append(b[:len(b)-1], ']') // in place of the last comma
}

var headerHint = []byte("X-RateLimit-Hint")

// addHint sets X-RateLimit-Hint if a check names no limit and its key is the name of one, which suggests mixed-up arguments. A
// client library could find that out only by trying the key as a limit name, and checks of undefined limits raise an alert.
func (s *Server) addHint(x *exchange) {
	f := &x.fields
	if f.Limit != "" || f.Limits != nil || f.Key == nil || s.defined == nil || !x.prefers(preferHints) {
		return
	}
	if first, _, _ := strings.Cut(*f.Key, ","); s.defined(first) {
		x.headers.Add(headerHint, "key-names-limit")
	}
}

// A refunder is a Limiter that can undo a check: see node.Node.Refund.
type refunder interface {
	Refund(ctx context.Context, checks []node.Check, answers []node.Answer)
}

// releaseAbandoned releases the slot and refunds the tokens of a check whose caller has disconnected, as after a stall of this node.
// Nobody else knows the lease. It returns an error, so that a caller which has only half-closed the connection does not proceed.
func (s *Server) releaseAbandoned(x *exchange, lease string, checks []node.Check, answers []node.Answer) error {
	if lease == "" || !x.isAbandoned(preferRelease) {
		return nil
	}
	_ = s.gate.Lease(x.ctx, bucket.OpRelease, lease) // it fails only if the lease has ended already
	if s.refunder != nil {
		s.refunder.Refund(x.ctx, checks, answers)
	}
	return request.Invalid("the connection was closed before the response, so the slot is released: " +
		"expected an open connection with Prefer: " + preferRelease)
}

// dropAbandoned refuses a check that its caller has stopped waiting for, as during a stall of this node. A caller that
// fails closed has already rejected its user's request, so the check must neither be billed nor lock the key out.
func (x *exchange) dropAbandoned() error {
	if !x.isAbandoned(preferDrop) {
		return nil
	}
	return request.Invalid("the connection was closed before the check, so nothing is taken: expected an open connection with Prefer: " + preferDrop)
}

// isAbandoned reports whether the caller has closed its connection, and has declared in the Prefer header that this
// cancels the check.
func (x *exchange) isAbandoned(preference string) bool {
	return x.conn != nil && x.prefers(preference) && nonblock.PeerClosed(x.conn.Conn)
}
