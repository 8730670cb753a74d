//go:build long

package cluster

import (
	"bytes"
	"errors"
	"fmt"
	"io"
	"net"
	"net/http"
	"os"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	tokenringv1 "github.com/tokenring/tokenring/proto/tokenring/v1"
	"github.com/tokenring/tokenring/test/internal/fixture"
	"github.com/tokenring/tokenring/test/internal/speed"
	"github.com/tokenring/tokenring/test/support/harness"
	"github.com/tokenring/tokenring/test/support/wait"
	"github.com/tokenring/tokenring/transport/loadgen"
)

const begunRequest = "POST /v1/check HTTP/1.1\r\nHost: node\r\nContent-Length: 100\r\nX-Slow: "

// A crowd is a set of connections that occupy a node and send next to nothing.
type crowd struct {
	conns []net.Conn
	end   chan struct{}
	slow  sync.WaitGroup
}

// gather opens connections to a node. One third has sent one request, one third sends its headers byte by
// byte, and one third sends nothing.
func gather(t *testing.T, n *harness.Node, size int) *crowd {
	t.Helper()
	c := &crowd{end: make(chan struct{})}
	for i := range size {
		conn, err := net.Dial("tcp", n.HTTP)
		if err != nil {
			t.Fatalf("open connection %d: %v", i, err)
		}
		c.conns = append(c.conns, conn)
		switch i % 3 {
		case 0:
			_, err = io.WriteString(conn, "GET /healthz HTTP/1.1\r\nHost: node\r\n\r\n")
		case 1:
			_, err = io.WriteString(conn, begunRequest)
		}
		if err != nil {
			t.Fatal(err)
		}
	}
	c.slow.Go(func() {
		tick := time.NewTicker(time.Second)
		defer tick.Stop()
		for {
			select {
			case <-c.end:
				return
			case <-tick.C:
			}
			for i := 1; i < len(c.conns); i += 3 {
				_, _ = c.conns[i].Write([]byte("x")) // fails once the node has closed the connection
			}
		}
	})
	return c
}

func (c *crowd) leave() {
	close(c.end)
	c.slow.Wait()
	for _, conn := range c.conns {
		conn.Close()
	}
}

// Ten thousand idle and slow connections do not slow down other clients. The node forgets them once they are
// closed.
func TestTenThousandConnections(t *testing.T) {
	const size, tries = 10_000, 5
	n := harness.Start(t, harness.Config{Nodes: 1}).Nodes()[0]
	p99 := func() time.Duration {
		r, err := loadgen.Run(t.Context(), loadgen.Config{
			Callers: 8, Warmup: 200 * time.Millisecond, Duration: 1500 * time.Millisecond,
			Keys: loadgen.NewKeys("k", 1000, loadgen.Uniform), Open: loadgen.HTTP([]string{n.HTTP}, ""),
		})
		if err != nil || r.Errors > 0 {
			t.Fatalf("%d errors, the first %v, %v", r.Errors, r.Err, err)
		}
		return r.Latency(99)
	}
	p99()
	goroutines := n.Metric("go_goroutines")
	for try := 1; ; try++ {
		alone := p99()
		c := gather(t, n, size)
		wait.For(t, harness.Slow, "the connections to be accepted", func() bool { return n.Metric(`tokenring_connections{of="http"}`) >= size })
		among := p99()
		memory, more := n.Metric("process_resident_memory_bytes")/1e6, n.Metric("go_goroutines")-goroutines
		c.leave()
		wait.For(t, harness.Slow, "the connections to end", func() bool { return n.Metric(`tokenring_connections{of="http"}`) < 100 })
		t.Logf("p99 alone %v, among %d connections %v; the node has %.0f MB", alone, size, among, memory)
		if memory > 500 || more > size+100 {
			t.Errorf("the node has %.0f MB and %.0f more goroutines than before, want at most 500 MB and one goroutine for each connection",
				memory, more)
		}
		if among <= 2*alone {
			return
		}
		if try == tries {
			speed.Errorf(t, "the p99 was more than twice as long among idle and slow connections, %d times in a row", tries)
			return
		}
	}
}

// Every port closes a connection whose client does not go on with what it has begun. The HTTP port also
// closes one whose client does not read its answers.
func TestSlowSenders(t *testing.T) {
	t.Parallel()
	n := harness.Start(t, harness.Config{Nodes: 1}).Nodes()[0]
	var all sync.WaitGroup
	all.Go(func() { neverRead(t, n) })
	for _, c := range []struct {
		name, addr, sent string
		within           time.Duration
	}{
		{"HTTP headers", n.HTTP, begunRequest, 10 * time.Second},
		{"HTTP body", n.HTTP, begunRequest + "\r\n\r\n{", 10 * time.Second},
		{"gRPC, silent", n.GRPC, "", 3 * time.Second},
		{"gRPC, half a preface", n.GRPC, "PRI * HTTP/2.0\r\n", 3 * time.Second},
		{"admin headers", n.Admin, "GET /metrics HTTP/1.1\r\nHost: ", 5 * time.Second},
		{"admin body", n.Admin, "PUT /v1/limits/slow HTTP/1.1\r\nHost: node\r\nContent-Length: 100\r\n\r\n{", 10 * time.Second},
		{"peer, silent", n.Peer, "", 2 * time.Second},
		{"peer, half a hello", n.Peer, "\x00\x00\x00\x09\x01", 2 * time.Second},
		{"gossip, silent", n.Gossip, "", 2 * time.Second},
		{"gossip, half a message", n.Gossip, "\x06\x83", 2 * time.Second},
	} {
		all.Go(func() {
			conn, err := net.Dial("tcp", c.addr)
			if err != nil {
				t.Error(err)
				return
			}
			defer conn.Close()
			begin := time.Now()
			_, _ = io.WriteString(conn, c.sent) // an error is ignored, since reading shows the end too
			_ = conn.SetReadDeadline(begin.Add(c.within + 10*time.Second))
			_, err = io.Copy(io.Discard, conn)
			t.Logf("%s: ended after %v", c.name, time.Since(begin).Round(100*time.Millisecond))
			if errors.Is(err, os.ErrDeadlineExceeded) {
				t.Errorf("%s: still open after %v, want %v", c.name, time.Since(begin), c.within)
			}
		})
	}
	all.Wait()
}

// neverRead sends checks without reading an answer, until the node closes the connection.
func neverRead(t *testing.T, n *harness.Node) {
	conn, err := net.Dial("tcp", n.HTTP)
	if err != nil {
		t.Error(err)
		return
	}
	defer conn.Close()
	begin := time.Now()
	_ = conn.SetWriteDeadline(begin.Add(harness.Slow))
	for requests := strings.Repeat("GET /v1/check HTTP/1.1\r\nHost: node\r\n\r\n", 1000); err == nil; {
		_, err = io.WriteString(conn, requests)
	}
	t.Logf("answers not read: ended after %v", time.Since(begin).Round(100*time.Millisecond))
	if errors.Is(err, os.ErrDeadlineExceeded) {
		t.Errorf("answers not read: still open after %v", time.Since(begin))
	}
}

// Thousands of clients announce a body of the largest size, and send one byte of it or all but the last. They
// take about as much memory as they have sent, up to a bound. Batches of other clients are read meanwhile.
func TestBodiesThatDoNotEnd(t *testing.T) {
	for _, c := range []struct{ clients, sent, most int }{{5000, 1, 600}, {2000, 1<<20 - 1, 900}} {
		n := harness.Start(t, harness.Config{Nodes: 1}).Nodes()[0]
		begun := []byte("POST /v1/checks HTTP/1.1\r\nHost: node\r\nContent-Length: 1048576\r\n\r\n" + strings.Repeat(" ", c.sent))
		var all sync.WaitGroup
		for range c.clients {
			all.Go(func() { push(t, nil, n.HTTP, begun) })
		}
		peak, batches, begin := 0.0, 0, time.Now()
		batch := []byte(`{"checks":[` + strings.Repeat(`{"key":"`+strings.Repeat("k", 100)+`"},`, 999) + `{}]}`)
		other := neighbour(t)
		for ; time.Since(begin) < 5*time.Second; batches++ {
			resp, err := other.Post("http://"+n.HTTP+"/v1/checks", "application/json", bytes.NewReader(batch))
			if err != nil {
				t.Fatal(err)
			}
			if _, err := io.Copy(io.Discard, resp.Body); err != nil || resp.StatusCode != http.StatusOK {
				t.Errorf("a batch of another client: %d, %v", resp.StatusCode, err)
			}
			resp.Body.Close()
			peak = max(peak, n.Metric("process_resident_memory_bytes")/1e6)
		}
		all.Wait()
		t.Logf("%d clients sent %d bytes of their bodies: the node had %.0f MB, and read %d batches of another client in 5 s",
			c.clients, c.sent, peak, batches)
		if peak > float64(c.most) {
			t.Errorf("the node had %.0f MB, want at most %d", peak, c.most)
		}
	}
}

// 200 000 keys of the greatest length come in batches of a thousand. The node never holds more buckets than
// --max-keys allows, and stays below 350 MB. All keys at once would take 500 MB.
func TestMaximalKeys(t *testing.T) {
	const batches, size, most = 200, 1000, 10_000
	n := harness.Start(t, harness.Config{
		Nodes: 1, Flags: []string{"--max-keys", fmt.Sprint(most)}, Limits: "limits:\n  - {name: default, rate: 1/h, burst: 20}\n",
	}).Nodes()[0]
	conns := newConnections()
	defer conns.close()
	client, err := conns.client(n.GRPC)
	if err != nil {
		t.Fatal(err)
	}
	var next, over atomic.Int64
	var all sync.WaitGroup
	for range 4 {
		all.Go(func() {
			for b := next.Add(1); b <= batches; b = next.Add(1) {
				m := &tokenringv1.CheckBatchRequest{}
				for i := range size {
					key := fmt.Sprintf("%01024d", int(b)*size+i)
					m.Checks = append(m.Checks, &tokenringv1.CheckRequest{Key: &key})
				}
				resp, err := client.CheckBatch(fixture.InTime(t), m)
				if err != nil || len(resp.Results) != size || !resp.Results[size-1].Allowed {
					t.Errorf("batch %d: %v", b, err)
					return
				}
				if n.Metric("tokenring_keys") > most {
					over.Add(1)
				}
			}
		})
	}
	all.Wait()
	held, memory := n.Metric("tokenring_keys"), n.Metric("process_resident_memory_bytes")/1e6
	t.Logf("%d keys of 1024 bytes: %v held, the node has %.0f MB", batches*size, held, memory)
	if over.Load() > 0 || held < most/2 || memory > 350 {
		t.Errorf("%d times more than %d buckets were held; now %v, in %.0f MB, want at most 350", over.Load(), most, held, memory)
	}
}
