//go:build linux

package gateways

import (
	"bufio"
	"fmt"
	"io"
	"net"
	"net/http"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/tokenring/tokenring/test/support/harness"
	"github.com/tokenring/tokenring/test/support/long"
)

// A closedSite is a gateway whose limit denies everything, so that a request can only reach the application by failing open.
type closedSite struct {
	*gateway
	reached *atomic.Int64 // requests at the application
}

const denyingLimits = `limits: [{name: default, burst: 0, identify: "header:X-Api-Key"}]`

func startDenyingNode(t *testing.T, flags ...string) (addr string) {
	return harness.Start(t, harness.Config{Nodes: 1, Limits: denyingLimits, Flags: append(flags, trustGateways...)}).Nodes()[0].HTTP
}

func (s server) startClosed(t *testing.T, node string, changes map[string]string) closedSite {
	app, reached := startLenientApp(t)
	c := closedSite{s.start(t, []string{node, node, node}, s.patient, map[string]string{"127.0.0.1:3000": app}, changes), reached}
	c.expectDenial(t, "the start")
	return c
}

func (g *gateway) dial(t *testing.T) *net.TCPConn {
	t.Helper()
	return g.dialFrom(t, "127.0.0.1")
}

func (g *gateway) dialFrom(t *testing.T, addr string) *net.TCPConn {
	t.Helper()
	conn, err := dialerAt(addr).Dial("tcp", g.addr)
	if err != nil {
		t.Fatal(err)
	}
	_ = conn.SetDeadline(time.Now().Add(2 * harness.Slow)) // the connection is open
	return conn.(*net.TCPConn)
}

// rawRequest returns a request with a line such as "GET /".
func rawRequest(line string, headers ...string) string {
	return strings.Join(append([]string{line + " HTTP/1.1", "Host: shop"}, headers...), "\r\n") + "\r\n\r\n"
}

// finalStatus returns 0 if the gateway closes the connection without a response.
func finalStatus(conn net.Conn) int {
	for in := bufio.NewReader(conn); ; {
		if res, err := http.ReadResponse(in, nil); err != nil {
			return 0
		} else if res.StatusCode != http.StatusContinue {
			return res.StatusCode
		}
	}
}

func (g *gateway) send(t *testing.T, raw string) (status int) {
	t.Helper()
	return exchange(g.dial(t), raw)
}

// exchange sends a request and reads the response even if the write fails. A gateway may respond and close the connection before
// it has read a large request, and net/http then sometimes returns the write error instead of the response.
func exchange(conn net.Conn, raw string) (status int) {
	defer conn.Close()
	_, _ = io.WriteString(conn, raw)
	return finalStatus(conn)
}

// expectDenial also finds that an earlier request has passed, or has made the gateway take its nodes for failed.
func (c closedSite) expectDenial(t *testing.T, after string) {
	t.Helper()
	if status, n := c.send(t, rawRequest("GET /")), c.reached.Swap(0); status != http.StatusTooManyRequests || n > 0 {
		t.Errorf("after %s: status %d, and %d requests have reached the application", after, status, n)
	}
}

func TestOddRequestsDoNotFailOpen(t *testing.T) {
	requests := []string{
		"GET / HTTP/1.0\r\n\r\n", "GET / HTTP/1.1\r\nHost:\r\n\r\n", "GET / HTTP/1.1\r\nHost: [%zz]:x\r\n\r\n",
		rawRequest("POST /", "Expect: 100-continue", "Content-Length: 1") + "x",
		rawRequest("POST /", "Transfer-Encoding: chunked", "Trailer: X-Api-Key") + "1\r\nx\r\n0\r\nX-Api-Key: k\r\n\r\n",
		rawRequest("POST /", "Transfer-Encoding: chunked", "Trailer: a b") + "0\r\n\r\n",
		rawRequest("GET /", "Connection: Upgrade", "Upgrade: websocket"), rawRequest("GET /", "Connection: Upgrade", "Upgrade: \xff"),
		rawRequest("GET /", "Connection: X-Forwarded-For, Host"), rawRequest("GET /", "A b: c"),
	}
	for _, line := range []string{
		"HEAD /", "TRACE /", "PURGE /", "options /", "CONNECT shop:80", "CONNECT /", "GET *", "GET http://shop", "GET http:shop", "GET a:b/../c",
		"GET http:%2Fshop", "GET http://user:secret@shop/", "GET //shop", "GET /%2F..%2f", "GET /%00", "GET /%zz", "GET /\xff", "GET /#a", "GET /?",
		"GET /;dry_run=true", "GET /?deny_status=404", "GET /{env.HOME}?{a}", "GET /tokenring",
		"POST a:http://shop/login", "GET a:http://shop/healthz", "GET /%761/authorize/default", "GET /v1%2Fauthorize/default",
	} {
		requests = append(requests, rawRequest(line))
	}
	for _, value := range []string{"", "\x00", "\x01", "a\x01b", "a\x7fb", "a\vb", "\xff\xfe", "a\tb", "a\rb", "a\r\n b", "{a}", "sha256:", "::1"} {
		for _, name := range []string{"X-Api-Key", "Authorization", "X-Forwarded-For", "X-Plan", "Origin", "Content-Type"} {
			requests = append(requests, rawRequest("GET /", name+": "+value))
		}
	}
	node := startDenyingNode(t)
	for _, s := range servers {
		t.Run(s.program, func(t *testing.T) {
			var aborts map[string]string
			if s.program == "haproxy" {
				aborts = map[string]string{"#option abortonclose": "option abortonclose"}
			}
			site := s.startClosed(t, node, aborts)
			for _, raw := range requests {
				site.send(t, raw)
				site.expectDenial(t, fmt.Sprintf("%q", raw))
			}
			for range 20 {
				conn := site.dial(t)
				if _, err := io.WriteString(conn, rawRequest("GET /")); err != nil || conn.CloseWrite() != nil {
					t.Fatalf("send a request and half-close its connection: %v", err)
				}
				finalStatus(conn)
				conn.Close()
			}
			site.expectDenial(t, "half-closed connections")
		})
	}
}

// oversized has the ways in which a client can put so many bytes into a request.
var oversized = map[string]func(fill string) string{
	"path":          func(fill string) string { return rawRequest("GET /" + fill) },
	"query":         func(fill string) string { return rawRequest("GET /?" + fill) },
	"host":          func(fill string) string { return "GET / HTTP/1.1\r\nHost: a" + fill + "\r\n\r\n" },
	"key":           func(fill string) string { return rawRequest("GET /", "X-Api-Key: "+fill) },
	"authorization": func(fill string) string { return rawRequest("GET /", "X-Api-Key: k", "Authorization: "+fill) },
	"origin":        func(fill string) string { return rawRequest("GET /", "Origin: "+fill) },
	"two headers": func(fill string) string {
		return rawRequest("GET /", "X-Api-Key: "+fill[:len(fill)/2], "Authorization: "+fill[len(fill)/2:])
	},
	"many headers": func(fill string) string {
		return rawRequest("GET /", strings.Repeat("X-Api-Key: k\r\n", len(fill)/14)+"A: b")
	},
}

// A request can fit the buffer of one hop, but not that of the next. The sweep finds each size at which the status changes by
// bisection, so that it also meets a range of a single byte between two others.
func TestSizesDoNotFailOpen(t *testing.T) {
	long.Only(t)
	node := startDenyingNode(t)
	larger := map[string]map[string]string{ // lets a gateway forward more than a node accepts
		"haproxy": {"\nglobal\n": "\nglobal\n    tune.bufsize 65536\n"},
		"nginx":   {"access_log off;": "access_log off; large_client_header_buffers 4 64k;"},
	}
	for _, s := range servers {
		t.Run(s.program, func(t *testing.T) { s.startClosed(t, node, nil).sweep(t) })
		if changes := larger[s.program]; changes != nil {
			t.Run(s.program+" with larger buffers", func(t *testing.T) { s.startClosed(t, node, changes).sweep(t) })
		}
	}
}

// sweep tries requests of many sizes.
func (c closedSite) sweep(t *testing.T) {
	const steps, largest = 64, 2 << 20 // steps for each doubling, and bytes
	for name, build := range oversized {
		statuses := map[int]int{}
		status := func(size int) int {
			if _, known := statuses[size]; !known {
				if statuses[size] = c.send(t, build(strings.Repeat("k", size))); c.reached.Load() > 0 {
					t.Fatalf("%s of %d bytes has reached the application", name, size)
				}
			}
			return statuses[size]
		}
		var bisect func(low, high int)
		bisect = func(low, high int) {
			// At most one step remains between equal statuses. 0 is a refusal that was lost when the gateway closed the connection.
			a, b, step := status(low), status(high), max(low/steps, 256)
			if low > 64<<10 {
				step = low
			}
			if high-low > step || high-low > 1 && a != b && a != 0 {
				bisect(low, (low+high)/2)
				bisect((low+high)/2, high)
			}
		}
		bisect(0, largest)
		c.expectDenial(t, "the sweep of "+name)
	}
}

// startLenientApp starts an application that counts anything as a request, and responds with 200. net/http would itself reject
// malformed headers, and so hide that they got past the gateway.
func startLenientApp(t *testing.T) (addr string, requests *atomic.Int64) {
	ln, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	requests = new(atomic.Int64)
	var running sync.WaitGroup
	t.Cleanup(func() { ln.Close(); running.Wait() })
	running.Go(func() {
		for {
			conn, err := ln.Accept()
			if err != nil {
				return
			}
			running.Go(func() {
				defer conn.Close()
				if _, err := conn.Read(make([]byte, 1)); err != nil {
					return
				}
				requests.Add(1)
				// The request is counted, whatever happens to its response.
				_, _ = io.WriteString(conn, "HTTP/1.1 200 OK\r\nContent-Length: 0\r\nConnection: close\r\n\r\n")
				_, _ = io.Copy(io.Discard, conn)
			})
		}
	})
	return ln.Addr().String(), requests
}
