package redistest

import (
	"context"
	"crypto/tls"
	"io"
	"net"
	"sync"
	"sync/atomic"
	"testing"
	"time"
)

// A Proxy stands for the network in front of a server: it delays replies, and can lose them. It ends with the
// test.
type Proxy struct {
	listener net.Listener
	delay    time.Duration
	target   atomic.Pointer[Server]
	accepted atomic.Int64
	muted    atomic.Int64 // connections up to this number get no more replies
}

// StartProxy starts a proxy that delays each reply of a server. If secure is not nil, it terminates TLS.
func StartProxy(tb testing.TB, target *Server, delay time.Duration, secure *tls.Config) *Proxy {
	tb.Helper()
	l, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		tb.Fatal(err)
	}
	if secure != nil {
		l = tls.NewListener(l, secure)
	}
	p := &Proxy{listener: l, delay: delay}
	p.target.Store(target)
	ctx, cancel := context.WithCancel(context.Background())
	var running sync.WaitGroup
	running.Go(func() {
		for {
			client, err := l.Accept()
			if err != nil {
				return
			}
			number := p.accepted.Add(1)
			running.Go(func() { p.relay(ctx, client, number) })
		}
	})
	tb.Cleanup(func() {
		l.Close()
		cancel()
		running.Wait()
	})
	return p
}

// Addr is the proxy's host:port.
func (p *Proxy) Addr() string { return p.listener.Addr().String() }

// Accepted returns how many connections clients have opened.
func (p *Proxy) Accepted() int { return int(p.accepted.Load()) }

// Mute loses all further replies on the connections that were accepted so far. Commands still arrive.
func (p *Proxy) Mute() { p.muted.Store(p.accepted.Load()) }

// Switch leads new connections to another server, as a failover behind one address does.
func (p *Proxy) Switch(target *Server) { p.target.Store(target) }

func (p *Proxy) relay(ctx context.Context, client net.Conn, number int64) {
	defer client.Close()
	server, err := net.Dial("tcp", p.target.Load().Addr())
	if err != nil {
		return
	}
	defer context.AfterFunc(ctx, func() { server.Close() })()
	var commands sync.WaitGroup
	commands.Go(func() {
		_, _ = io.Copy(server, client) // it ends when either side closes
		server.Close()
	})
	for reply := make([]byte, 64<<10); err == nil; {
		var n int
		if n, err = server.Read(reply); n > 0 {
			time.Sleep(p.delay)
			if number > p.muted.Load() {
				_, err = client.Write(reply[:n])
			}
		}
	}
	client.Close()
	commands.Wait()
}
