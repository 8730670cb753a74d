package httpapi

import (
	"net/url"
	"strconv"
	"strings"
	"time"

	"github.com/tokenring/tokenring/transport/identity"
	"github.com/tokenring/tokenring/transport/request"
)

// authorizePath is followed by the name of a limit, or by several names with commas between them. Gateways
// ask there, with any method, whether they may pass a request on. They only look at the status and the
// headers of the reply.
const authorizePath = "/v1/authorize/"

// authorize answers a gateway. Some gateways, such as Envoy with ext_authz, append the path and the query of
// their client's request. So if there is a further slash, everything after it is ignored, and so is the
// query.
func (s *Server) authorize(x *exchange) error {
	if err := s.gate.AdmitGateway(x.peer); err != nil {
		return err
	}
	deny := 429
	names, _, appended := strings.Cut(string(x.parameter), "/")
	if !appended {
		var err error
		if deny, err = denyStatus(x.query); err != nil {
			return err
		}
	}
	var err error
	if x.checks, err = s.gate.AppendForGateway(x.checks, x.evidence(), x.sent, strings.Split(names, ",")); err != nil {
		return err
	}
	res := s.ask(x, identity.Client{})
	if res.Err != nil {
		s.complain("a gateway sent a request that is invalid, so no limit was checked", "error", res.Err)
		return res.Err
	}
	if !res.Allowed {
		x.status = deny
	}
	return nil
}

// complain logs a problem that its sender may not notice: gateways, for example, hide error replies from
// their clients. There can be thousands of such requests a second, so it logs at most one line in 10 s.
func (s *Server) complain(what string, about ...any) {
	const every = 10 // seconds
	now, last := time.Now().Unix(), s.complained.Load()
	if now-last >= every && s.complained.CompareAndSwap(last, now) {
		s.log.Warn(what, about...)
	}
}

// denyStatus reads the status for denied requests from a query. Some gateways, such as Caddy, also forward
// the query of their client. So other parameters are ignored, and only 4xx is accepted: a client could
// otherwise let itself through with 2xx, or with 5xx if the gateway takes that for a failed limiter.
func denyStatus(query []byte) (int, error) {
	if len(query) == 0 {
		return 429, nil
	}
	params, _ := url.ParseQuery(string(query)) // after an error, params has the parameters that could be read
	text := params.Get("deny_status")
	if text == "" {
		return 429, nil
	}
	status, err := strconv.Atoi(text)
	if err != nil || status < 400 || status > 499 {
		return 0, request.Invalid("deny_status: %s is not a status that denies: want 400 to 499", request.Quote(text))
	}
	return status, nil
}
