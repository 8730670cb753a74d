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

// permissionFor returns the permission that a request needs. One without a route only gets a 404 or 405.
func permissionFor(mux *http.ServeMux, r *http.Request) identity.Right {
	switch _, pattern := mux.Handler(r); {
	case pattern == "" || slices.Contains(readRoutes, pattern):
		return identity.MayRead
	case strings.Contains(pattern, " /v1/keys/") && !namesManyClients(r.URL.Query()):
		return identity.MaySupport
	}
	return identity.MayAdmin
}

// namesManyClients reports whether the query of a route for keys selects all keys, or a network.
func namesManyClients(query url.Values) bool {
	return query.Has("all") || slices.ContainsFunc(query["key"], isNetwork)
}

// nat64 has all IPv4 clients behind a translator (RFC 6052). An address in it stands for this whole network, like any IPv6 address.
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

// authorize lets requests through that come from this machine, or have a token that permits them. Two kinds of
// requests only seem to come from an operator on this machine. Web pages that are open in a browser here may
// change nothing, and read nothing. What a service mesh passes on from other machines is refused.
func authorize(tokens *identity.Tokens, mux *http.ServeMux) http.Handler {
	pages, next := http.NewCrossOriginProtection(), boundBodies(mux, withJSONErrors(mux))
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		// Browsers ask people for a name and a password. The token is the password, and any name will do.
		_, token, byBrowser := r.BasicAuth()
		if byBrowser {
			r.Header.Set("Authorization", "Bearer "+token)
		}
		authorization, needed := r.Header.Get("Authorization"), permissionFor(mux, r)
		permitted := tokens != nil && tokens.Allow(authorization, needed)
		switch {
		case !permitted && tokens != nil && tokens.Allow(authorization, identity.MaySupport):
			respond(w, http.StatusForbidden, errorBody("permission_denied",
				"this token may only read, and ban, grant, unlock or reset a key that it names: "+
					"networks, all=true and all other changes require the admin permission"))
		case !permitted && tokens != nil && tokens.Allow(authorization, identity.MayRead):
			// This also holds on this machine, where a dashboard or its reverse proxy may run.
			respond(w, http.StatusForbidden, errorBody("permission_denied",
				"this token is read-only: changes, dry runs, profiles and the keyring require the admin permission, "+
					"or support to change a key"))
		case !permitted && tokens != nil && !isLocal(r):
			e, status := request.AsError(tokens.Verify(authorization, needed)), http.StatusForbidden
			// A browser only asks for another token after a 401. The page itself says why its figures are refused.
			if e.Code == request.Unauthenticated || byBrowser && r.URL.Path == "/" {
				w.Header()["Www-Authenticate"] = []string{"Bearer", `Basic realm="Tokenring: the password is an admin or read token", charset="UTF-8"`}
				status = http.StatusUnauthorized
			}
			respond(w, status, errorBody(string(e.Code), e.Message))
		case !permitted && isLoopback(r) && !isLocal(r):
			respond(w, http.StatusForbidden, errorBody("permission_denied",
				"this request has come through a service mesh, perhaps from another machine: "+
					"start the node with --tokens, and send an admin or read token"))
		case tokens == nil && isRemote(r) && r.URL.Path != "/metrics":
			respond(w, http.StatusForbidden, errorBody("permission_denied",
				"this node has no tokens, so other machines may only read /metrics: give it an admin or read token"))
		case !permitted && isName(r.Host):
			// A web page can have its own host name resolve to this machine. Its browser then takes this port
			// for the server of the page, and lets the page read all answers.
			respond(w, http.StatusForbidden, errorBody("permission_denied",
				fmt.Sprintf("a web page could have sent this request, since its host is the name %q: "+
					"expected an IP address or localhost, or an admin or read token", r.Host)))
		case pages.Check(r) != nil:
			respond(w, http.StatusForbidden, errorBody("permission_denied",
				"a web page of another site may change nothing here: send the request without a browser"))
		default:
			next.ServeHTTP(w, r)
		}
	})
}

// isLocal reports whether a request comes from this machine, and not through the proxy of a service mesh.
func isLocal(r *http.Request) bool {
	from, err := netip.ParseAddrPort(r.RemoteAddr)
	local, _ := r.Context().Value(http.LocalAddrContextKey).(net.Addr)
	return err == nil && identity.SameMachine(from.Addr(), identity.Peer(local))
}

// isLoopback reports whether a request comes from a loopback address. That is this machine, or another one
// whose connection a proxy on this machine has passed on.
func isLoopback(r *http.Request) bool {
	from, err := netip.ParseAddrPort(r.RemoteAddr)
	return err == nil && from.Addr().Unmap().IsLoopback()
}

// isRemote reports whether a request comes over TCP from an address other than loopback. The permissions of its
// file protect a Unix socket.
func isRemote(r *http.Request) bool {
	_, overTCP := r.Context().Value(http.LocalAddrContextKey).(*net.TCPAddr)
	return overTCP && !isLoopback(r)
}

// isName reports whether a Host header has a host name, to which anybody can give the address of this machine
// in DNS. It is false for localhost and for an empty header, which no browser sends.
func isName(host string) bool {
	if name, _, err := net.SplitHostPort(host); err == nil {
		host = name
	}
	_, err := netip.ParseAddr(strings.Trim(host, "[]"))
	return err != nil && host != "" && !strings.EqualFold(host, "localhost")
}
