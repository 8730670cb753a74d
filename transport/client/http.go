package client

import (
	"encoding/json"
	"net/http"
	"net/netip"
	"strings"

	"github.com/tokenring/tokenring/transport/identity"
)

// HTTPConfig says how [Client.Middleware] limits the requests of a net/http server. With the zero value, each
// request takes a token from the limit called default, and the key is the client's IP address.
//
// The setting identify of a limit is for gateways and has no effect here. Use Choose to limit clients by
// something else than their address.
type HTTPConfig struct {
	// Limit is the name of the limit. The default is the limit called default.
	Limit string
	// Identity finds the address of a client behind proxies. Without it, the client is the other end of the
	// connection, which may be a proxy.
	Identity *identity.Resolver
	// Choose, if not nil, may change the check for a request, such as its key, limits, costs, plan and billing
	// day. If it returns false, the request passes without a check. Only Choose sets a plan: no header does.
	// An empty key stands for the client's address, and a negative cost is invalid.
	Choose func(r *http.Request, c *Check) bool
	// Counts, if not nil, gets the status of the response, or 500 if the handler panics. If it returns false, the check is
	// refunded before the status is sent. The tokens are taken first, so parallel requests never exceed the limit.
	Counts func(status int) bool
}

// Middleware returns a function that wraps a handler, so that each request is checked before the handler
// runs. Whether the request is allowed or denied, the response has the headers that describe the limit, such
// as RateLimit. With several limits, RateLimit and RateLimit-Policy list all.
//
// If the request is denied, the handler does not run and the response is 429. It has a Retry-After, unless
// the request can never be allowed. If the check has an invalid key, limit name, cost, plan or billing day, the
// response is 400. If Choose sets MaxWait, a request that has reserved its tokens is delayed until they are there.
//
// If no node responds, Config.OnFailure decides: the request passes with Allow, gets 429 with Deny, and gets 503 with
// Fail. If the nodes refuse to check it, because its limit is not defined, they are too old for costs or this service is
// not a trusted caller, it passes with Allow and gets 503 otherwise.
//
// If the response is the refusal of a later middleware of this package, the quotas of this check are refunded, unless the program
// has refunded them itself. Its rates and windows stay counted, unless Counts says otherwise.
//
// It panics if config.Limit cannot be the name of a limit.
func (c *Client) Middleware(config HTTPConfig) func(http.Handler) http.Handler {
	c.vetGuard(config.Limit, config.Identity)
	return func(next http.Handler) http.Handler {
		return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
			peer, _ := netip.ParseAddrPort(r.RemoteAddr) // invalid for a client on a Unix socket
			address := keyOf(config.Identity, peer.Addr(), r.Header.Values)
			check := Check{Limit: config.Limit, Key: address}
			if config.Choose != nil && !config.Choose(r, &check) {
				next.ServeHTTP(w, r)
				return
			}
			admitted, refused := c.guard(r.Context(), check, address, func(name, value string) { setHeader(w.Header(), name, value) })
			if refused != nil {
				refused.write(w)
				return
			}
			defer admitted.release()
			if config.Counts == nil && !admitted.hasQuota() {
				next.ServeHTTP(w, r)
				return
			}
			refusedLater := false
			serveCounting(next, w, r, func(status int) {
				if config.Counts != nil && !config.Counts(status) {
					admitted.refundAll()
				} else {
					refusedLater = isRefusal(w.Header(), status)
				}
			})
			if refusedLater {
				admitted.refundQuotas()
			}
		})
	}
}

// refusalType is the Content-Type of each refusal. A response is a refusal only if its headers have this very slice when its status is
// written, so no handler or upstream can send one. A context value would not do: subrequests would inherit it, and it needs a copy of
// the request, which hides the route and the parsed form from outer middleware.
var refusalType = []string{"application/json"}

func isRefusal(h http.Header, status int) bool {
	values := h["Content-Type"]
	return status >= http.StatusBadRequest && len(values) == 1 && &values[0] == &refusalType[0]
}

// setHeader sets a header. Each of several middlewares adds its limits to RateLimit and RateLimit-Policy, the innermost first.
func setHeader(h http.Header, name, value string) {
	if strings.HasPrefix(name, "RateLimit") && h.Get(name) != "" {
		value += ", " + h.Get(name)
	}
	h.Set(name, value)
}

// serveCounting runs a handler, and calls responded with its status.
func serveCounting(next http.Handler, w http.ResponseWriter, r *http.Request, responded func(status int)) {
	watched := &statusWriter{w, responded}
	defer watched.note(http.StatusInternalServerError) // has an effect only if the handler panics
	next.ServeHTTP(watched, r)
	if r.Context().Err() != nil {
		watched.responded = nil // the client has left, so a handler that wrote nothing must not count as status 200
	}
	watched.note(http.StatusOK)
}

// write sends the refusal in the form in which nodes send errors.
func (r *refusal) write(w http.ResponseWriter) {
	var body struct {
		Error struct {
			Code    string `json:"code"`
			Message string `json:"message"`
		} `json:"error"`
	}
	body.Error.Code, body.Error.Message = r.code, r.message
	w.Header()["Content-Type"] = refusalType
	w.Header().Set("Cache-Control", "no-store")
	w.WriteHeader(r.http)
	_ = json.NewEncoder(w).Encode(body) // fails when the client has gone
}
