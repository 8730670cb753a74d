package httpapi

import (
	"bytes"
	"slices"
	"strings"

	"github.com/tokenring/tokenring/transport/apierror"
	"github.com/tokenring/tokenring/transport/internal/openapi"
	"github.com/tokenring/tokenring/transport/request"
)

// A route is a path of the HTTP port with its handler.
type route struct {
	path    string   // as in the OpenAPI document; a final {parameter} matches the rest of a request's path
	methods []string // nil allows any method
	handle  func(*Server, *exchange) error
	// trusts reports whether the sender is trusted, so that the request's span may join the sender's trace. It is nil for
	// routes that are not traced, such as health probes, which would only add noise.
	trusts func(*Server, *exchange) bool

	prefix string // the part of path before its parameter; "" if it has none
}

// routesOf returns the routes of a server, with the busiest first.
func routesOf(c Config) []route {
	get := []string{"GET", "HEAD"}
	routes := []route{
		{path: "/v1/check", methods: []string{"GET", "HEAD", "POST"}, handle: (*Server).getOrPostCheck, trusts: (*Server).trustsCaller},
		{path: authorizePath + "{limit}", handle: (*Server).authorize, trusts: (*Server).trustsGateway},
		{path: "/v1/checks", methods: []string{"POST"}, handle: (*Server).postChecks, trusts: (*Server).trustsCaller},
		{path: "/healthz", methods: get, handle: (*Server).health},
		{path: "/readyz", methods: get, handle: (*Server).ready},
		{path: openapi.Path, methods: get, handle: (*Server).describe},
	}
	if c.Leases != nil {
		routes = append(routes, route{path: leasesPath + "{lease}", methods: []string{"DELETE", "PUT"}, handle: (*Server).lease, trusts: (*Server).trustsCaller})
	}
	if c.Envoy != nil {
		routes = append(routes,
			route{path: "/json", handle: (*Server).askEnvoy, trusts: (*Server).trustsEnvoy}, // with any method, as the reference server does
			route{path: "/healthcheck", methods: get, handle: (*Server).healthcheck})
	}
	for i := range routes {
		if prefix, _, ok := strings.Cut(routes[i].path, "{"); ok {
			routes[i].prefix = prefix
		}
	}
	return routes
}

func (s *Server) trustsCaller(x *exchange) bool  { return s.gate.Trusts(s.evidenceWithToken(x)) }
func (s *Server) trustsGateway(x *exchange) bool { return s.identity.IsProxy(x.peer) }

// match returns the route of a path and the value of its parameter, or nil if there is no such route.
func (s *Server) match(path []byte) (r *route, parameter []byte) {
	for i := range s.routes {
		r := &s.routes[i]
		if r.prefix == "" {
			if string(path) == r.path {
				return r, nil
			}
		} else if rest, ok := bytes.CutPrefix(path, []byte(r.prefix)); ok {
			return r, rest
		}
	}
	return nil, nil
}

func (r *route) allows(method []byte) bool {
	return r.methods == nil || slices.ContainsFunc(r.methods, func(m string) bool { return m == string(method) })
}

// handle answers a request.
func (s *Server) handle(x *exchange) {
	x.status = 200
	if err := s.dispatch(x); err != nil {
		x.span.Fail(err)
		x.fail(request.AsError(err))
		if x.route == nil {
			x.out = withReason(x.out, apierror.UnknownClientPath)
		}
	}
}

// withReason adds a reason to the JSON of an error response. A request.Error has no field for it.
func withReason(body []byte, reason apierror.Reason) []byte {
	const end = "}}\n"
	body = append(bytes.TrimSuffix(body, []byte(end)), `,"reason":`...)
	return append(request.AppendString(body, string(reason)), end...)
}

func (s *Server) dispatch(x *exchange) error {
	switch {
	case x.route == nil:
		return s.noSuchPath(x.path)
	case x.route.allows(x.method):
		return x.route.handle(s, x)
	}
	allow := strings.Join(x.route.methods, ", ")
	x.headers.Add(headerAllow, allow)
	return &request.Error{Code: request.MethodNotAllowed, Message: "expected " + allow}
}

func (s *Server) noSuchPath(path []byte) error {
	known := "/v1/check, /v1/checks, /v1/authorize/LIMIT, /v1/leases/LEASE, /healthz or /readyz"
	if s.envoy != nil {
		known = "/json, /healthcheck, " + known
	}
	if string(path) == "/metrics" {
		known += ". Metrics are on the admin port (--admin, by default 127.0.0.1:8082), and on the port of --metrics if that is set"
	}
	return &request.Error{Code: request.NotFound, Message: "there is no " + request.Quote(string(path)) + ": expected " + known}
}

// describe responds with the OpenAPI document. Like the health checks, it needs no token.
func (s *Server) describe(x *exchange) error {
	x.out = append(x.out, openapi.JSON()...)
	return nil
}
