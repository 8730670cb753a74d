//go:build linux

package gateways

import (
	"io"
	"net"
	"net/http"
	"net/http/httptest"
	"slices"
	"strconv"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/tokenring/tokenring/test/support/harness"
)

// A request is what arrived at a recorder.
type request struct {
	method, uri string
	header      http.Header
	body        string
	at          time.Time
}

// A recorder answers everything and remembers it: the application behind a gateway, or what
// stands in for a node.
type recorder struct {
	addr string

	mu       sync.Mutex
	requests []request
}

// startRecorder starts one that answers /status/N with that status, and all else with 200.
func startRecorder(t *testing.T) *recorder {
	r := &recorder{}
	s := httptest.NewServer(r)
	t.Cleanup(s.Close)
	r.addr = s.Listener.Addr().String()
	return r
}

func (r *recorder) ServeHTTP(w http.ResponseWriter, req *http.Request) {
	body, err := io.ReadAll(req.Body)
	if err != nil {
		w.WriteHeader(http.StatusBadRequest)
		return
	}
	r.mu.Lock()
	r.requests = append(r.requests, request{req.Method, req.RequestURI, req.Header, string(body), time.Now()})
	r.mu.Unlock()
	w.Header().Set("X-Application", "here")
	if status, found := strings.CutPrefix(req.URL.Path, "/status/"); found {
		code, _ := strconv.Atoi(status)
		w.Header().Set("Retry-After", "77")
		w.WriteHeader(code)
	}
	_, _ = io.WriteString(w, "application\n") // a client that is gone is no concern of a test
}

// taken returns what has arrived since the last call.
func (r *recorder) taken() []request {
	r.mu.Lock()
	defer r.mu.Unlock()
	taken := r.requests
	r.requests = nil
	return taken
}

// A client asks from an address of its own. Linux has all that begin with 127 on loopback,
// and the nodes of these tests trust 127.0.0.1 alone, from where the gateways ask them.
type client struct {
	t    *testing.T
	http http.Client
}

func dialerAt(addr string) *net.Dialer {
	return &net.Dialer{LocalAddr: &net.TCPAddr{IP: net.ParseIP(addr)}, Timeout: harness.Slow}
}

func newClient(t *testing.T, addr string) *client {
	transport := &http.Transport{DialContext: dialerAt(addr).DialContext, MaxIdleConnsPerHost: 64}
	t.Cleanup(transport.CloseIdleConnections)
	return &client{t: t, http: http.Client{Transport: transport, Timeout: 2 * harness.Slow}}
}

// send sends a request with headers, name and value by turns, and reads the whole reply.
func (c *client) send(method, url, body string, headers ...string) harness.Reply {
	c.t.Helper()
	req, err := http.NewRequestWithContext(c.t.Context(), method, url, strings.NewReader(body))
	if err != nil {
		c.t.Fatal(err)
	}
	for pair := range slices.Chunk(headers, 2) {
		req.Header.Add(pair[0], pair[1])
	}
	resp, err := c.http.Do(req)
	if err != nil {
		c.t.Errorf("%s %s: %v", method, url, err)
		return harness.Reply{Header: http.Header{}}
	}
	defer resp.Body.Close()
	text, err := io.ReadAll(resp.Body)
	if err != nil {
		c.t.Errorf("%s %s: %v", method, url, err)
	}
	return harness.Reply{Status: resp.StatusCode, Header: resp.Header, Body: text}
}

func (c *client) get(url string, headers ...string) harness.Reply {
	c.t.Helper()
	return c.send(http.MethodGet, url, "", headers...)
}
