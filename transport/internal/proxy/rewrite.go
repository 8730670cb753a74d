package proxy

import (
	"errors"
	"fmt"
	"io"
	"net/http"
	"net/http/httputil"
	"net/netip"
	"slices"
	"strings"
)

// This file builds the request that the application gets. It is the visitor's, except for what only a trusted proxy may say.

// Header names, in the canonical form of net/http.
const (
	forwardedFor   = "X-Forwarded-For"
	forwardedHost  = "X-Forwarded-Host"
	forwardedProto = "X-Forwarded-Proto"
	realIP         = "X-Real-Ip"
	cdnLoop        = "Cdn-Loop" // RFC 8586
)

// addressHeaders are those from which common frameworks read the client's address, besides X-Forwarded-*.
var addressHeaders = []string{"Forwarded", realIP, "X-Client-Ip", "Client-Ip", "True-Client-Ip", "Cf-Connecting-Ip", "Fastly-Client-Ip", "X-Cluster-Client-Ip"}

func (v *visit) rewrite(r *httputil.ProxyRequest) {
	in, out := r.In, r.Out
	out.URL.Scheme, out.URL.Host = v.application.scheme, v.application.host
	out.URL.RawQuery = in.URL.RawQuery // ReverseProxy has dropped the parameters that it cannot parse
	// net/url would encode the path in its own way, unless it is opaque. But it takes an opaque "//" for the start of a host.
	if path, _, _ := strings.Cut(in.RequestURI, "?"); strings.HasPrefix(path, "/") && !strings.HasPrefix(path, "//") {
		out.URL.Opaque = path
	}
	if out.Body != nil && in.ProtoMajor == 1 {
		out.Body = &upload{ReadCloser: out.Body, conn: v.conn}
	}
	if carriesRequests(out.Header.Get("Upgrade")) {
		out.Header.Del("Upgrade")
		out.Header.Del("Connection")
	}
	out.Header[cdnLoop] = append(out.Header[cdnLoop], v.name)
	v.nameClient(out.Header)
}

// carriesRequests reports whether an Upgrade header offers a protocol in which further requests would pass unchecked.
// Clients that offer one go on with HTTP/1.1 if the offer is ignored.
func carriesRequests(upgrade string) bool {
	upgrade = strings.ToLower(upgrade)
	return strings.Contains(upgrade, "h2") || strings.Contains(upgrade, "http") || strings.Contains(upgrade, "tls")
}

// nameClient tells the application the client's address, and removes what the client could have forged.
func (v *visit) nameClient(h http.Header) {
	trusted := v.quiet.IsProxy(v.evidence.Peer)
	for name := range h {
		if (!trusted || strings.Contains(name, "_")) && v.mayBeForged(name, trusted) {
			delete(h, name)
		}
	}
	if trusted {
		for _, name := range [...]string{"Forwarded", forwardedHost, forwardedProto} { // ReverseProxy has removed them
			if values := v.r.Header[name]; values != nil {
				h[name] = values
			}
		}
	}
	client := v.client.String()
	h[forwardedFor] = []string{client}
	if trusted && (len(v.evidence.ForwardedFor) > 0 || v.evidence.Passed) {
		v.keepTrustedHops(h)
		return
	}
	// No gateway has described the request. Behind one, a guess of "http" could make the application redirect to https for ever.
	if h[forwardedProto] == nil {
		h[forwardedProto] = []string{"http"}
	}
	if h[forwardedHost] == nil {
		h[forwardedHost] = []string{v.r.Host}
	}
}

// keepTrustedHops passes on X-Forwarded-For from the client's entry on. So the application finds the client where it did without
// this proxy if it counts from the right, and no forged entry if it reads the first.
func (v *visit) keepTrustedHops(h http.Header) {
	hops := strings.Split(strings.Join(v.r.Header[forwardedFor], ","), ",")
	for i, hop := range slices.Backward(hops) {
		if addr, err := netip.ParseAddr(strings.TrimSpace(hop)); err == nil && addr.Unmap() == v.client {
			h[forwardedFor][0] = strings.TrimSpace(strings.Join(hops[i:], ","))
			break
		}
	}
	if h[realIP] != nil && !v.evidence.Passed { // most gateways pass on the visitor's own value
		h[realIP] = []string{v.client.String()}
	}
}

// mayBeForged reports whether the application could take a header for the client's address, plan or key, although the check has not.
func (v *visit) mayBeForged(name string, trusted bool) bool {
	// CGI and WSGI give X_Plan and X-Plan the same variable, and gateways only overwrite the second.
	dashed := strings.ReplaceAll(name, "_", "-")
	spells := func(header string) bool { return strings.EqualFold(dashed, strings.ReplaceAll(header, "_", "-")) }
	disguises := func(header string) bool { return spells(header) && !strings.EqualFold(name, header) }
	claims := spells
	if trusted {
		claims = disguises
	}
	for _, limit := range v.Limits {
		if claims(v.config.PlanFrom(limit)) || disguises(v.config.Identify(limit)) {
			return true
		}
	}
	return strings.HasPrefix(strings.ToLower(dashed), "x-forwarded-") || claims(v.quiet.Header()) || slices.ContainsFunc(addressHeaders, claims)
}

var errUpload = errors.New("read the visitor's request")

// An upload is the body of an HTTP/1 request.
type upload struct {
	io.ReadCloser
	conn  *visitorConn
	ended bool
}

func (u *upload) Read(into []byte) (int, error) {
	// The transport reads once more after the end. A fast response has closed the body by then, and an error would cut that response off.
	if u.ended {
		return 0, io.EOF
	}
	n, err := u.ReadCloser.Read(into)
	if err == io.EOF {
		u.ended = true
		u.conn.advance(inBody, complete)
	} else if err != nil {
		err = fmt.Errorf("%w: %w", errUpload, err)
	}
	return n, err
}
