package peer

import (
	"io"
	"net"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	peerv1 "github.com/tokenring/tokenring/proto/peer/v1"
)

// A queue is a listener that accepts the connections from a channel.
type queue struct {
	conns chan net.Conn
	end   func() // closes conns, once
}

func (q *queue) Accept() (net.Conn, error) {
	conn, ok := <-q.conns
	if !ok {
		return nil, net.ErrClosed
	}
	return conn, nil
}

func (q *queue) Close() error { q.end(); return nil }
func (*queue) Addr() net.Addr { return &net.TCPAddr{} }

// A node gets its answer at once, however many silent connections come from the same address. If there are
// many, the silent ones are closed sooner, but never so soon that the other end would conclude that this node
// has gone.
func TestCrowdOfSilentConnections(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s, conns := NewServer(ServerConfig{ID: "b", Boot: 7}), make(chan net.Conn)
		s.Start(&queue{conns, sync.OnceFunc(func() { close(conns) })})
		begin := time.Now()
		var silent []net.Conn
		for range maxConns {
			here, there := net.Pipe()
			conns <- there
			silent = append(silent, here)
			synctest.Wait()
		}
		here, there := net.Pipe()
		select {
		case conns <- there:
		case <-time.After(time.Hour):
			t.Fatal("the connection is not accepted")
		}
		c := newFramedConn(here, nil)
		if err := greet(c, &peerv1.Hello{Id: "a", Boot: 1, ToBoot: 7, Purpose: forChecks}); err != nil || time.Since(begin) > 0 {
			t.Errorf("a node was greeted after %v: %v", time.Since(begin), err)
		}
		for _, c := range []struct {
			at   int
			want time.Duration
		}{{maxConns - 1, shortHelloTimeout}, {maxPendingPerAddr, shortHelloTimeout}, {maxPendingPerAddr - 1, helloTimeout}, {0, helloTimeout}} {
			if _, err := silent[c.at].Read(make([]byte, 1)); err != io.EOF || time.Since(begin) != c.want {
				t.Errorf("silent connection %d ended after %v: %v, want %v", c.at, time.Since(begin), err, c.want)
			}
		}
		if err := s.Close(t.Context()); err != nil {
			t.Error(err)
		}
	})
}
