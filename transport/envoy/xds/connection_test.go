package xds

import (
	"context"
	"crypto/tls"
	"crypto/x509"
	"errors"
	"net"
	"os"
	"strings"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/credentials"
	"google.golang.org/grpc/status"

	"github.com/tokenring/tokenring/test/support/certs"
	"github.com/tokenring/tokenring/test/support/wait"
	"github.com/tokenring/tokenring/transport/envoy/rules"
)

// After a lost connection the client waits, and then asks for all rules: a server that was restarted may give its new
// rules the same version.
func TestReconnect(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s, c := inMemory(t)
		_, log := start(t, c, nil)
		stream := s.next(t)
		stream.ask(t)
		stream.answer(t, "7", "shop")
		stream.ask(t)
		lost := time.Now()
		stream.end <- status.Error(codes.Unavailable, "restarting")
		stream = s.next(t)
		if waited := time.Since(lost); waited < 5*time.Second || waited > 15*time.Second {
			t.Errorf("connected again after %v, want 5 to 15 s", waited)
		}
		if r := stream.ask(t); r.VersionInfo != "" || r.ResponseNonce != "" || r.ErrorDetail != nil {
			t.Errorf("first request is %v, want no version", r)
		}
		if text := log.String(); strings.Count(text, "connected to") != 2 || !strings.Contains(text, "restarting") || !strings.Contains(text, "next_try=") {
			t.Errorf("log is:\n%s", text)
		}
	})
}

// While the server is away, the client tries less and less often, and logs each error once.
func TestServerAway(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var tries atomic.Int32
		reason := errors.New("connection from port 4001 refused")
		_, log := start(t, Config{Addr: "gateway:18001", dial: func(context.Context, string) (net.Conn, error) {
			if tries.Add(1) == 2 {
				return nil, errors.New("connection from port 4002 refused")
			}
			return nil, reason
		}}, nil)
		<-time.After(time.Hour) // of the bubble's clock
		// Waits are 30 to 90 s from the fourth on.
		if n := tries.Load(); n < 40 || n > 125 {
			t.Errorf("%d tries in an hour, want about 60", n)
		}
		if n := strings.Count(log.String(), "\n"); n != 1 {
			t.Errorf("logged %d lines, want 1:\n%s", n, log)
		}
	})
}

// A server that ends each stream at once does not fill the log.
func TestServerRefusesStreams(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s, c := inMemory(t)
		_, log := start(t, c, nil)
		for range 5 {
			s.next(t).end <- status.Error(codes.PermissionDenied, "unknown node")
		}
		stream := s.next(t)
		if text := log.String(); strings.Count(text, "connected to") != 1 || strings.Count(text, "unknown node") != 1 {
			t.Errorf("while streams are refused, the log is:\n%s", text)
		}
		stream.ask(t)
		stream.answer(t, "1")
		stream.ask(t)
		if text := log.String(); strings.Count(text, "connected to") != 2 {
			t.Errorf("after a response, the log is:\n%s", text)
		}
	})
}

// A response that is too large ends the connection, and the log says why.
func TestTooLarge(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s, c := inMemory(t)
		c.MaxBytes = 1000
		applied, log := start(t, c, nil)
		stream := s.next(t)
		stream.ask(t)
		stream.answer(t, "1", strings.Repeat("x", 1000))
		s.next(t)
		if len(applied) > 0 || !strings.Contains(log.String(), "larger than max") {
			t.Errorf("applied %d sets, and the log is:\n%s", len(applied), log)
		}
	})
}

// A deaf connection stays open, but nothing arrives any more once it is cut.
type deaf struct {
	net.Conn
	cut    chan struct{}
	closed context.Context
	close  context.CancelFunc
}

func (d deaf) Read(p []byte) (int, error) {
	n, err := d.Conn.Read(p)
	select {
	case <-d.cut:
		<-d.closed.Done()
		return 0, net.ErrClosed
	default:
		return n, err
	}
}

func (d deaf) Close() error {
	d.close()
	return d.Conn.Close()
}

// Pings find a server that has gone silent.
func TestSilentServer(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s, c := inMemory(t)
		cut, dial := make(chan struct{}), c.dial
		c.dial = func(ctx context.Context, addr string) (net.Conn, error) {
			conn, err := dial(ctx, addr)
			select {
			case <-cut:
				return conn, err
			default:
				closed, end := context.WithCancel(context.Background())
				return deaf{conn, cut, closed, end}, err
			}
		}
		start(t, c, nil)
		s.next(t).ask(t)
		synctest.Wait()
		close(cut)
		begin := time.Now()
		s.next(t)
		if took := time.Since(begin); took > pingEvery+pingTimeout+15*time.Second {
			t.Errorf("connected again after %v", took)
		}
	})
}

// Over TLS, both sides check the certificate of the other.
func TestTLS(t *testing.T) {
	ours, others := certs.New(t), certs.New(t)
	own, pool := load(t, ours, "server")
	l, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	s := serve(t, l, grpc.Creds(credentials.NewTLS(&tls.Config{
		Certificates: []tls.Certificate{own}, ClientCAs: pool, ClientAuth: tls.RequireAndVerifyClientCert,
	})))
	config := func(a *certs.Authority) Config {
		cert, pool := load(t, a, "client")
		return Config{Addr: l.Addr().String(), TLS: &tls.Config{
			RootCAs:              pool,
			GetClientCertificate: func(*tls.CertificateRequestInfo) (*tls.Certificate, error) { return &cert, nil },
		}}
	}
	_, log := start(t, config(others), nil)
	wait.For(t, 10*time.Second, "the error about the certificate", func() bool {
		return strings.Contains(log.String(), "certificate signed by unknown authority")
	})
	applied, _ := start(t, config(ours), nil)
	stream := s.next(t)
	stream.ask(t)
	stream.answer(t, "1", "shop")
	if d := <-applied; len(d) != 1 || d[0].Name != "shop" {
		t.Errorf("applied %v", d)
	}
}

func load(t *testing.T, a *certs.Authority, name string) (tls.Certificate, *x509.CertPool) {
	t.Helper()
	cert, key, ca := a.Issue(t, t.TempDir(), name)
	own, err := tls.LoadX509KeyPair(cert, key)
	if err != nil {
		t.Fatal(err)
	}
	text, err := os.ReadFile(ca)
	if err != nil {
		t.Fatal(err)
	}
	pool := x509.NewCertPool()
	if !pool.AppendCertsFromPEM(text) {
		t.Fatal("no authority in its file")
	}
	return own, pool
}

// Close ends an attempt to connect, and may be called twice.
func TestCloseWhileConnecting(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		dialing := make(chan struct{})
		client := New(Config{Addr: "gateway:18001", dial: func(ctx context.Context, _ string) (net.Conn, error) {
			close(dialing)
			<-ctx.Done()
			return nil, ctx.Err()
		}})
		client.Start()
		<-dialing
		begin := time.Now()
		shut(t, client)
		shut(t, client)
		if took := time.Since(begin); took > 0 {
			t.Errorf("took %v", took)
		}
	})
}

// A client that was closed before its start does not connect.
func TestCloseBeforeStart(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		client := New(Config{Addr: "gateway:18001", dial: func(context.Context, string) (net.Conn, error) {
			t.Error("the client connects")
			return nil, errors.New("no server")
		}})
		shut(t, client)
		client.Start()
		synctest.Wait()
	})
}

// Close waits for Apply, but no longer than its context allows.
func TestCloseDuringApply(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s, c := inMemory(t)
		applying, finish := make(chan struct{}), make(chan struct{})
		c.Apply = func([]*rules.Domain) error {
			close(applying)
			<-finish
			return nil
		}
		client := New(c)
		client.Start()
		stream := s.next(t)
		stream.ask(t)
		stream.answer(t, "1", "shop")
		<-applying
		ctx, cancel := context.WithTimeout(t.Context(), time.Second)
		defer cancel()
		if err := client.Close(ctx); !errors.Is(err, context.DeadlineExceeded) {
			t.Errorf("error is %v", err)
		}
		close(finish)
		shut(t, client)
	})
}
