//go:build linux && long

package gateways

import (
	"strings"
	"testing"
)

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
				statuses[size] = c.send(t, build(strings.Repeat("k", size)))
				if c.reached.Load() > 0 {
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
