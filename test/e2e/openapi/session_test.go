// Package openapi validates the requests and responses of a running node against the document that it serves.
package openapi

import (
	"bytes"
	"cmp"
	"context"
	"io"
	"log/slog"
	"net"
	"net/http"
	"slices"
	"strings"
	"testing"

	"github.com/getkin/kin-openapi/openapi3"
	"github.com/getkin/kin-openapi/openapi3filter"
	"github.com/getkin/kin-openapi/routers"
	"github.com/getkin/kin-openapi/routers/gorillamux"

	"github.com/tokenring/tokenring/transport/embedded"
)

func init() {
	for _, text := range []string{"text/html", "text/css", "text/javascript", "image/svg+xml"} {
		openapi3filter.RegisterBodyDecoder(text, openapi3filter.PlainBodyDecoder)
	}
}

func must[T any](v T, err error) T {
	if err != nil {
		panic(err)
	}
	return v
}

func listen(t *testing.T) net.Listener {
	l := must(net.Listen("tcp", "127.0.0.1:0"))
	t.Cleanup(func() { _ = l.Close() }) // a node has closed its own ports by then
	return l
}

// A session sends requests to one node, and validates each exchange.
type session struct {
	t             *testing.T
	node          *embedded.Node
	client, admin port
	document      *openapi3.T // with closed schemas
	router        routers.Router
	succeeded     map[string]bool // operations that have returned 200, by id
}

// A port has the address of a listener, and the one that the document gives for it.
type port struct {
	*session
	addr, documented string
	token            string
}

// start runs a node without waiting until it is ready.
func start(t *testing.T, c embedded.Config) *session {
	c.ID, c.Cluster, c.Gossip, c.Logger = "node-1", "shop", "127.0.0.1:0", slog.New(slog.NewTextHandler(io.Discard, nil))
	c.TrustedCallers = embedded.DefaultConfig().TrustedCallers
	c.Ports.Peer, c.Ports.HTTP = listen(t), cmp.Or(c.Ports.HTTP, listen(t))
	c.Ports.Admin = cmp.Or(c.Ports.Admin, listen(t))
	s := &session{t: t, node: must(embedded.New(c)), succeeded: map[string]bool{}}
	s.client = port{session: s, addr: c.Ports.HTTP.Addr().String(), documented: "localhost:8080"}
	s.admin = port{session: s, addr: c.Ports.Admin.Addr().String(), documented: "localhost:8082"}
	t.Cleanup(func() {
		if err := s.node.Close(context.Background()); err != nil {
			t.Error(err)
		}
	})
	if err := s.node.Start(t.Context()); err != nil {
		t.Fatal(err)
	}
	s.document = s.client.load()
	for _, schema := range s.document.Components.Schemas {
		closeSchema(schema.Value)
	}
	s.router = must(gorillamux.NewRouter(s.document))
	return s
}

// load returns the document as the port serves it.
func (p port) load() *openapi3.T {
	p.t.Helper()
	_, body := p.send(p.request("GET /openapi.json", ""))
	document, err := openapi3.NewLoader().LoadFromData(body)
	if err != nil {
		p.t.Fatal(err)
	}
	return document
}

// closeSchema makes undocumented fields invalid.
func closeSchema(s *openapi3.Schema) {
	if more := &s.AdditionalProperties; s.Type.Is("object") && more.Has == nil && more.Schema == nil {
		more.Has = new(false)
	}
	for _, property := range s.Properties {
		closeSchema(property.Value)
	}
	if s.Items != nil {
		closeSchema(s.Items.Value)
	}
}

// request builds a request from a line such as "GET /healthz", and pairs of header names and values.
func (p port) request(line, body string, headers ...string) *http.Request {
	method, target, _ := strings.Cut(line, " ")
	r := must(http.NewRequestWithContext(p.t.Context(), method, "http://"+p.addr+target, strings.NewReader(body)))
	if body != "" {
		r.Header.Set("Content-Type", "application/json")
	}
	if p.token != "" {
		r.Header.Set("Authorization", "Bearer "+p.token)
	}
	for pair := range slices.Chunk(headers, 2) {
		r.Header.Set(pair[0], pair[1])
	}
	return r
}

func (p port) send(r *http.Request) (*http.Response, []byte) {
	p.t.Helper()
	r.Close = true
	res, err := http.DefaultClient.Do(r)
	if err != nil {
		p.t.Fatal(err)
	}
	defer res.Body.Close()
	return res, must(io.ReadAll(res.Body))
}

// valid sends a request that the document allows, and returns the body of the response.
func (p port) valid(status int, line, body string, headers ...string) []byte {
	p.t.Helper()
	return p.exchange(true, status, line, body, headers)
}

// invalid sends a request that both the document and the node reject.
func (p port) invalid(status int, line, body string, headers ...string) {
	p.t.Helper()
	p.exchange(false, status, line, body, headers)
}

func (p port) exchange(valid bool, status int, line, body string, headers []string) []byte {
	p.t.Helper()
	in := p.input(line, body, headers...)
	if err := openapi3filter.ValidateRequest(p.t.Context(), in); (err == nil) != valid {
		p.t.Errorf("%.100s %.100s: request is valid: %t, want %t: %.500v", line, body, err == nil, valid, err)
	}
	for name := range in.Request.URL.Query() {
		if in.Route.Operation.Parameters.GetByInAndName("query", name) == nil && in.Route.PathItem.Parameters.GetByInAndName("query", name) == nil {
			p.t.Errorf("%s: the parameter %s is not documented", line, name)
		}
	}
	res, answer := p.send(p.request(line, body, headers...))
	if res.StatusCode != status {
		p.t.Errorf("%.100s %.100s: %d %.200s, want %d", line, body, res.StatusCode, answer, status)
	}
	for _, problem := range p.problems(in, res.StatusCode, res.Header, answer) {
		p.t.Errorf("%.100s %.100s: %.700s", line, body, problem)
	}
	if res.StatusCode == http.StatusOK {
		p.succeeded[in.Route.Operation.OperationID] = true
	}
	return answer
}

// input finds the operation of a request.
func (p port) input(line, body string, headers ...string) *openapi3filter.RequestValidationInput {
	p.t.Helper()
	p.addr = p.documented // this request is never sent
	r := p.request(line, body, headers...)
	route, parameters, err := p.router.FindRoute(r)
	if err != nil {
		p.t.Fatalf("%s at %s: %v", line, p.documented, err)
	}
	return &openapi3filter.RequestValidationInput{Request: r, Route: route, PathParams: parameters, Options: &openapi3filter.Options{
		AuthenticationFunc: openapi3filter.NoopAuthenticationFunc, SkipSettingDefaults: true,
	}}
}

// genericHeaders belong to HTTP or to browsers, and not to the API.
var genericHeaders = []string{
	"Accept-Ranges", "Cache-Control", "Connection", "Content-Disposition", "Content-Length", "Content-Security-Policy",
	"Content-Type", "Date", "Referrer-Policy", "Vary", "X-Content-Type-Options", "X-Go-Pprof",
}

// problems lists how a response differs from the document.
func (s *session) problems(in *openapi3filter.RequestValidationInput, status int, header http.Header, body []byte) (all []string) {
	responses := in.Route.Operation.Responses
	documented := responses.Status(status)
	if documented == nil && status == http.StatusRequestHeaderFieldsTooLarge {
		documented = responses.Default()
	}
	if documented == nil {
		return []string{"the status is not documented"}
	}
	known := slices.Clone(genericHeaders)
	for name := range documented.Value.Headers {
		known = append(known, http.CanonicalHeaderKey(name))
	}
	for name := range header {
		if !slices.Contains(known, name) {
			all = append(all, "the header "+name+" is not documented")
		}
	}
	if len(body) > 0 && len(documented.Value.Content) == 0 {
		all = append(all, "the body is not documented")
	}
	err := openapi3filter.ValidateResponse(s.t.Context(), &openapi3filter.ResponseValidationInput{
		RequestValidationInput: in, Status: status, Header: header, Body: io.NopCloser(bytes.NewReader(body)),
	})
	if err != nil {
		all = append(all, err.Error())
	}
	return all
}
