package embedded

import (
	"context"
	"crypto/tls"
	"crypto/x509"
	"fmt"
	"io"
	"log/slog"
	"net"
	"net/netip"
	"os"
	"slices"
	"strings"
	"testing"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/credentials"

	tokenringv1 "github.com/tokenring/tokenring/proto/tokenring/v1"
	"github.com/tokenring/tokenring/test/support/certs"
	"github.com/tokenring/tokenring/test/support/harness"
	"github.com/tokenring/tokenring/test/support/wait"
	"github.com/tokenring/tokenring/transport/secure"
)

// A farNode has all client ports, and its callers seem to be on another host.
type farNode struct {
	*Node
	t     *testing.T
	addrs map[string]string // by port
}

func startFarNode(t *testing.T, change func(*Config)) farNode {
	addrs := map[string]string{}
	listen := func(port string) net.Listener {
		l, err := net.Listen("tcp", "127.0.0.1:0")
		if err != nil {
			t.Fatal(err)
		}
		addrs[port] = l.Addr().String()
		return harness.RemoteListener{Listener: l}
	}
	c := Config{ID: "a", Gossip: "127.0.0.1:0", Advertise: "127.0.0.1", Logger: slog.New(slog.DiscardHandler)}
	c.Ports = Ports{Peer: listen("peer"), HTTP: listen("http"), GRPC: listen("grpc"), RESP: listen("resp"), Admin: listen("admin")}
	delete(addrs, "peer")
	change(&c)
	n, err := Run(t.Context(), c)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = n.Close(context.Background()) })
	return farNode{n, t, addrs}
}

// call sends a prefix in plain text and a request with these settings, and reads until the node closes the connection.
func (n farNode) call(port, prefix string, settings *tls.Config, request string) {
	c, err := net.Dial("tcp", n.addrs[port])
	if err != nil {
		n.t.Fatal(err)
	}
	defer c.Close()
	_ = c.SetDeadline(time.Now().Add(harness.Slow))
	_, _ = io.WriteString(c, prefix) // these calls are meant to fail
	raw := c.(*net.TCPConn)
	if settings != nil {
		c = tls.Client(c, settings)
	}
	_, _ = io.WriteString(c, request)
	_ = raw.CloseWrite()
	_, _ = io.Copy(io.Discard, raw)
}

// probe completes a handshake and resets the connection, as a health check of HAProxy does.
func (n farNode) probe(port string, settings *tls.Config) {
	c, err := tls.Dial("tcp", n.addrs[port], settings)
	if err != nil {
		n.t.Fatal(err)
	}
	raw := c.NetConn().(*net.TCPConn)
	_ = raw.SetLinger(0)
	_ = raw.Close()
}

func (n farNode) failures() (all []string) {
	for _, h := range (reports{n.Node}).Report("").TLS.Failures {
		all = append(all, fmt.Sprint(h.Port, " ", h.Cause, " ", h.From))
	}
	return all
}

// expect waits until exactly these kinds of failure are reported.
func (n farNode) expect(want []string) {
	n.t.Helper()
	slices.Sort(want)
	if wait.Until(harness.Slow, func() bool { return slices.Equal(n.failures(), want) }) != nil {
		n.t.Fatalf("the failures are\n%s\nwant\n%s", strings.Join(n.failures(), "\n"), strings.Join(want, "\n"))
	}
}

// issue returns the contents of a certificate, its key and its CA.
func issue(t *testing.T, a *certs.Authority) (files [3][]byte) {
	cert, key, ca := a.Issue(t, t.TempDir(), "test")
	for i, path := range []string{cert, key, ca} {
		var err error
		files[i], err = os.ReadFile(path)
		if err != nil {
			t.Fatal(err)
		}
	}
	return files
}

func TestFailedHandshakes(t *testing.T) {
	own, stranger := issue(t, certs.New(t)), issue(t, certs.New(t))
	withTLS := func(files ...[]byte) func(*Config) {
		return func(c *Config) {
			var err error
			c.ClientCerts, err = secure.New(files...)
			if err != nil {
				t.Fatal(err)
			}
		}
	}
	trusting := func(ca []byte, name string) *tls.Config {
		settings := &tls.Config{RootCAs: x509.NewCertPool(), ServerName: name, NextProtos: []string{"h2"}}
		settings.RootCAs.AppendCertsFromPEM(ca)
		return settings
	}
	presenting := func(files [3][]byte) *tls.Config {
		settings := trusting(own[2], "localhost")
		settings.GetClientCertificate = func(*tls.CertificateRequestInfo) (*tls.Certificate, error) {
			cert, err := tls.X509KeyPair(files[0], files[1])
			return &cert, err
		}
		return settings
	}
	outdated := trusting(own[2], "localhost")
	outdated.MinVersion, outdated.MaxVersion = tls.VersionTLS10, tls.VersionTLS11
	const check = "GET /v1/check?key=k HTTP/1.0\r\n\r\n"

	t.Run("each cause on each port", func(t *testing.T) {
		n := startFarNode(t, withTLS(own[:]...))
		for port := range n.addrs { // none of these is a failure
			n.probe(port, trusting(own[2], "localhost"))
			for range 10 {
				n.call(port, "", nil, "")
			}
			n.call(port, "", presenting(own), check)
		}
		n.expect(nil)
		var want []string
		for cause, settings := range map[string]*tls.Config{
			"plaintext": nil, "untrusted": trusting(stranger[2], "127.0.0.1"), "wrong_name": trusting(own[2], "other.example"),
			"bad_client_certificate": presenting(stranger), "other": outdated,
		} {
			for port := range n.addrs {
				n.call(port, "", settings, check)
				want = append(want, port+" "+cause+" 192.0.2.7")
			}
			n.expect(want)
		}
	})

	for name, files := range map[string][][]byte{"no client certificate": own[:], "no client CA": own[:2]} {
		t.Run(name, func(t *testing.T) {
			n, settings := startFarNode(t, withTLS(files...)), trusting(own[2], "localhost")
			n.call("http", "", settings, "GET /v1/check HTTP/1.0\r\n\r\n") // it is limited by its address
			n.expect(nil)
			n.call("http", "", settings, check)
			n.call("resp", "", settings, "CL.THROTTLE k 1 1 1\r\n")
			conn, err := grpc.NewClient(n.addrs["grpc"], grpc.WithTransportCredentials(credentials.NewTLS(settings)), grpc.WithNoProxy())
			if err != nil {
				t.Fatal(err)
			}
			defer conn.Close()
			_, err = tokenringv1.NewRateLimitServiceClient(conn).Check(t.Context(), &tokenringv1.CheckRequest{Key: new("k")})
			if !strings.Contains(fmt.Sprint(err), "only trusted callers") {
				t.Fatal(err)
			}
			const refused = " no_client_certificate 192.0.2.7"
			if len(files) == 3 {
				n.expect([]string{"grpc" + refused, "http" + refused, "resp" + refused})
			} else {
				n.expect(nil)
			}
		})
	}

	t.Run("verification after the handshake", func(t *testing.T) {
		n := startFarNode(t, withTLS(own[:2]...))
		var want []string
		for port := range n.addrs {
			want = append(want, port+" closed 192.0.2.7")
			n.call(port, "", trusting(own[2], "127.0.0.1"), "")
		}
		n.expect(want)
	})

	t.Run("TLS to a plain port", func(t *testing.T) {
		n := startFarNode(t, func(*Config) {})
		var want []string
		for port := range n.addrs {
			n.call(port, "", nil, check)
			n.expect(want)
			n.call(port, "", trusting(own[2], "localhost"), check)
			want = append(want, port+" unexpected_tls 192.0.2.7")
			n.expect(want)
		}
	})

	t.Run("behind the PROXY protocol", func(t *testing.T) {
		n := startFarNode(t, func(c *Config) {
			withTLS(own[:2]...)(c)
			c.ProxyProtocol, c.TrustedProxies = true, []netip.Prefix{netip.MustParsePrefix("192.0.2.7/32")}
		})
		const header = "PROXY TCP4 198.51.100.1 127.0.0.1 1 2\r\n"
		n.call("http", header, nil, "")
		n.call("http", header, trusting(own[2], "localhost"), check)
		n.call("http", header, trusting(stranger[2], "localhost"), check)
		n.expect([]string{"http untrusted 198.51.100.1"})
	})
}
