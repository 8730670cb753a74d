package admin

import (
	"fmt"
	"net"
	"net/http"
	"net/netip"
	"net/url"
	"slices"
	"strings"

	"github.com/tokenring/tokenring/transport/identity"
	"github.com/tokenring/tokenring/transport/request"
)

// readRoutes are the patterns that the read permission covers. Profiles are not among them, since they expose the
// command line and cost CPU time.
var readRoutes = []string{
	"GET /{$}", "GET /page.css", "GET /page.js", "GET /scripts/{file}", "GET /favicon.ico", "GET /openapi.json", "GET /metrics",
	"GET /v1/overview", "GET /v1/top", "GET /v1/members", "GET /v1/ring", "GET /v1/keys", "GET /v1/keys/{limit}", "GET /rlconfig",
	"GET /v1/limits", "GET /v1/limits/{name}", "GET /v1/limits/{name}/overrides", "GET /v1/usage/{name}",
	"GET /v1/gaps", "GET /v1/doctor", "GET /v1/events", "GET /v1/limits/{name}/suggest",
}

// permissionFor returns the permission that a request needs. A request that matches no route needs only the read
// permission, since it just gets a 404 or 405.
func permissionFor(mux *http.ServeMux, r *http.Request) identity.Right {
	switch _, pattern := mux.Handler(r); {
	case pattern == "" || slices.Contains(readRoutes, pattern):
		return identity.MayRead
	case strings.Contains(pattern, " /v1/keys/") && !namesManyClients(r.URL.Query()):
		return identity.MaySupport
	}
	return identity.MayAdmin
}

// namesManyClients reports whether the query of a /v1/keys request selects all keys, or a whole network.
func namesManyClients(query url.Values) bool {
	return query.Has("all") || slices.ContainsFunc(query["key"], isNetwork)
}

// nat64 contains all IPv4 clients behind a NAT64 translator (RFC 6052). IPv6 clients are limited by their /64 network,
// so a single address in this prefix stands for all those clients.
var nat64 = netip.MustParsePrefix("64:ff9b::/64")

// isNetwork reports whether a key stands for more than a single client.
func isNetwork(key string) bool {
	key = strings.TrimSpace(key)
	if addr, err := netip.ParseAddr(key); err == nil {
		return nat64.Contains(addr)
	}
	p, err := netip.ParsePrefix(key)
	switch {
	case err != nil:
		return false
	case nat64.Contains(p.Addr()):
		return true
	case p.Addr().Unmap().Is4():
		return !p.IsSingleIP()
	}
	return p.Bits() < identity.Network(p.Addr()).Bits()
}

// authorize passes on requests that come from this machine, or whose token has the needed permission. It rejects two
// kinds of requests that only seem to come from a local operator: those from foreign web pages in a local browser, and
// those that a service mesh's local proxy forwards from other machines.
func authorize(tokens *identity.Tokens, protectsUsage bool, mux *http.ServeMux) http.Handler {
	crossOrigin := http.NewCrossOriginProtection()
	next := limitBodies(mux, withJSONErrors(mux))
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		needed := permissionFor(mux, r)
		if protectsUsage && r.URL.Query().Get("discard_usage") == "true" {
			needed = identity.MayAdmin
		}
		denied := checkAccess(tokens, r, needed)
		if denied == nil && crossOrigin.Check(r) != nil {
			denied = forbidden("cross-origin requests from a browser cannot make changes: send the request with the CLI or curl")
		}
		if denied != nil {
			denied.write(w)
			return
		}
		next.ServeHTTP(w, r)
	})
}

// checkAccess returns why a request is denied, or nil if its token or its origin gives it the needed permission.
func checkAccess(tokens *identity.Tokens, r *http.Request, needed identity.Right) *denial {
	fromBrowser := convertBasicAuth(r)
	if tokens == nil {
		if isRemote(r) && r.URL.Path != "/metrics" {
			return forbidden("this node has no tokens, so other machines may only read /metrics: give it an admin or read token")
		}
		return checkWithoutToken(r)
	}
	authorization := r.Header.Get("Authorization")
	if tokens.Allow(authorization, needed) {
		return nil
	}
	if denied := checkRestrictedToken(tokens, authorization); denied != nil {
		return denied
	}
	if isLocal(r) {
		return checkWithoutToken(r)
	}
	e := request.AsError(tokens.Verify(authorization, needed))
	// A browser prompts for another token only after a 401, so a request for the admin page's HTML gets a 401. The
	// page's own API calls keep their 403, whose message the page shows.
	isPageLoad := fromBrowser && r.URL.Path == "/"
	return &denial{code: string(e.Code), message: e.Message, challenge: e.Code == request.Unauthenticated || isPageLoad}
}

// convertBasicAuth rewrites HTTP Basic credentials as a bearer token, and reports whether the request had any. Browsers
// prompt for a user name and a password: the password is the token, and the name is ignored.
func convertBasicAuth(r *http.Request) bool {
	_, token, ok := r.BasicAuth()
	if ok {
		r.Header.Set("Authorization", "Bearer "+token)
	}
	return ok
}

// checkRestrictedToken denies a request that needs more than its token permits, if that token may only read, or only
// read and change single keys (the support permission). That also applies on this machine, where a dashboard or its
// reverse proxy may run. For any other token, it returns nil.
func checkRestrictedToken(tokens *identity.Tokens, authorization string) *denial {
	switch {
	case tokens.Allow(authorization, identity.MaySupport):
		return forbidden("this token may only read, and ban, grant, unlock or reset a key that it names: " +
			"networks, all=true, --discard-usage and all other changes require the admin permission")
	case tokens.Allow(authorization, identity.MayRead):
		return forbidden("this token is read-only: changes, dry runs, profiles and the keyring require the admin permission, " +
			"or support to change a key")
	}
	return nil
}

// checkWithoutToken examines a request that has no valid token but may not need one, as on loopback. It denies the
// request if a service mesh has forwarded it, or if a foreign web page may have sent it.
func checkWithoutToken(r *http.Request) *denial {
	switch {
	case isLoopback(r) && !isLocal(r):
		return forbidden("this request has come through a service mesh, perhaps from another machine: " +
			"start the node with --tokens, and send an admin or read token")
	case isDNSName(r.Host):
		// DNS rebinding: a web page can make its own host name resolve to this machine. The browser then treats this
		// port as the page's own server, and lets the page read every response.
		return forbidden(fmt.Sprintf("a web page could have sent this request, since its host is the name %q: "+
			"expected an IP address or localhost, or an admin or read token", r.Host))
	}
	return nil
}

// A denial is the error response to a request that is not authorized.
type denial struct {
	code, message string
	challenge     bool // respond with 401 and WWW-Authenticate instead of 403
}

func forbidden(message string) *denial { return &denial{code: "permission_denied", message: message} }

func (d *denial) write(w http.ResponseWriter) {
	status := http.StatusForbidden
	if d.challenge {
		w.Header()["Www-Authenticate"] = []string{"Bearer", `Basic realm="Tokenring: the password is an admin or read token", charset="UTF-8"`}
		status = http.StatusUnauthorized
	}
	respond(w, status, errorBody(d.code, d.message))
}

// isLocal reports whether a request comes from this machine, and not through the proxy of a service mesh.
func isLocal(r *http.Request) bool {
	from, err := netip.ParseAddrPort(r.RemoteAddr)
	local, _ := r.Context().Value(http.LocalAddrContextKey).(net.Addr)
	return err == nil && identity.SameMachine(from.Addr(), identity.Peer(local))
}

// isLoopback reports whether a request comes from a loopback address. Its sender is either this machine, or another
// machine whose connection a local proxy has forwarded.
func isLoopback(r *http.Request) bool {
	from, err := netip.ParseAddrPort(r.RemoteAddr)
	return err == nil && from.Addr().Unmap().IsLoopback()
}

// isRemote reports whether a request comes over TCP from an address other than loopback. A request on a Unix socket is
// never remote, since file permissions protect the socket.
func isRemote(r *http.Request) bool {
	_, overTCP := r.Context().Value(http.LocalAddrContextKey).(*net.TCPAddr)
	return overTCP && !isLoopback(r)
}

// isDNSName reports whether a Host header has a DNS name, which its owner could point at this machine. It is false for
// IP addresses, for localhost and for an empty header, which no browser sends.
func isDNSName(host string) bool {
	if name, _, err := net.SplitHostPort(host); err == nil {
		host = name
	}
	_, err := netip.ParseAddr(strings.Trim(host, "[]"))
	return err != nil && host != "" && !strings.EqualFold(host, "localhost")
}
