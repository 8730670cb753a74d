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
