package cluster

import (
	"bytes"
	"context"
	"io"
	"net"
	"net/http"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/tokenring/tokenring/test/internal/fixture"
	"github.com/tokenring/tokenring/test/support/harness"
)

// One untrusted address gets at most a tenth of the connections, and the log says once that the rest is
// refused. Other clients are still served.
func TestConnectionsOfOneAddress(t *testing.T) {
	n := harness.Start(t, harness.Config{Nodes: 1, Flags: []string{
		"--max-conns", "200", "--trusted-proxies", "127.0.0.1", "--trusted-callers", "127.0.0.1",
	}}).Nodes()[0]
	stranger := net.Dialer{LocalAddr: &net.TCPAddr{IP: net.IPv4(127, 0, 0, 2)}}
	open := 0
	for range 100 {
		conn, err := stranger.Dial("tcp", n.HTTP)
		if err != nil {
			t.Fatal(err)
		}
		defer conn.Close()
		_ = conn.SetDeadline(time.Now().Add(harness.Slow))
		_, _ = io.WriteString(conn, "GET /healthz HTTP/1.1\r\nHost: node\r\n\r\n") // fails if the node has refused the connection
		if _, err := conn.Read(make([]byte, 1)); err == nil {
			open++
		}
	}
	refused := n.Metric(`tokenring_connections_refused_total{of="http"}`)
	if open != 20 || refused != 80 {
		t.Errorf("%d of 100 connections of one address were served and %v refused, want 20 and 80", open, refused)
	}
	if lines := n.CountLogged(`level=WARN .* most=\d+ refused=`); lines != 1 || !strings.Contains(n.Log(), "peer=127.0.0.2") {
		t.Errorf("%d log lines report the refusals, want one that names the address:\n%s", lines, n.Log())
	}
	if a, err := n.Check(fixture.InTime(t), harness.Check{Key: "k"}); err != nil || !a.Allowed {
		t.Errorf("a check of another client: %+v, %v", a, err)
	}
}

// endless is a request body without an end. It counts the bytes that were sent. It pauses at eight times the size
// limit until the response has been read: a node discards only 16 MB after its response, and then resets the connection.
type endless struct {
	sent     atomic.Int64
	answered <-chan struct{}
}

func (e *endless) Read(p []byte) (int, error) {
	if e.sent.Load() >= 8<<20 {
		<-e.answered
	}
	e.sent.Add(int64(len(p)))
	return copy(p, bytes.Repeat([]byte(" "), len(p))), nil
}

// A node refuses an endless body once it exceeds the size limit, and keeps no more than that in memory.
func TestEndlessBodies(t *testing.T) {
	const clients = 50
	n := harness.Start(t, harness.Config{Nodes: 1}).Nodes()[0]
	var sent atomic.Int64
	var all sync.WaitGroup
	for range clients {
		all.Go(func() {
			ctx, cancel := context.WithTimeout(t.Context(), harness.Slow)
			defer cancel()
			body := endless{answered: ctx.Done()}
			request, _ := http.NewRequestWithContext(ctx, "POST", "http://"+n.HTTP+"/v1/checks", &body) // the URL is valid
			request.Header.Set("Content-Type", "application/json")
			resp, err := http.DefaultClient.Do(request)
			sent.Add(body.sent.Load())
			if err != nil {
				t.Error(err)
				return
			}
			resp.Body.Close()
			if resp.StatusCode != http.StatusRequestEntityTooLarge {
				t.Errorf("status %d, want 413", resp.StatusCode)
			}
		})
	}
	all.Wait()
	memory := n.Metric("process_resident_memory_bytes") / 1e6
	t.Logf("%d clients sent %d MB; the node has %.0f MB", clients, sent.Load()/1e6, memory)
	if memory > 400 {
		t.Errorf("the node has %.0f MB, want at most 400", memory)
	}
}
