package main

import (
	"crypto/tls"
	"crypto/x509"
	"maps"
	"os"
	"strings"
	"testing"

	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/credentials"
	"google.golang.org/grpc/metadata"

	"github.com/tokenring/tokenring/test/support/certs"
)

const (
	privateIP = "10.9.0.2"
	publicIP  = "203.0.113.2"
	podIP     = "2001:db8:0:1:b::1"
)

// With --max-conns 400, the gRPC port takes 100 connections, and 2 from the address of a stranger.
func TestEnvoyConnections(t *testing.T) {
	type tally = map[codes.Code]int
	const token = "0123456789abcdef"
	all, capped := tally{codes.OK: 10}, func(c codes.Code) tally { return tally{c: 2, codes.Unavailable: 8} }
	tokens := []string{"TOKENRING_TOKENS=tokens"}
	mutual := []string{"GRPC_SERVER_USE_TLS=true", "GRPC_SERVER_TLS_CERT=tls.crt", "GRPC_SERVER_TLS_KEY=tls.key", "GRPC_CLIENT_TLS_CACERT=ca.crt"}
	for _, c := range []struct {
		name, line string
		environ    []string
		from       string
		presents   string // a token, a certificate, or only TLS
		want       tally
	}{
		{"private", "ratelimit", nil, privateIP, "", all},
		{"pod network", "ratelimit", nil, podIP, "", all},
		{"listed", "serve --envoy-config config --envoy-callers " + publicIP, nil, publicIP, "", all},
		{"socket", "ratelimit", []string{"GRPC_UDS=socket"}, "socket", "", all},
		{"token", "ratelimit", tokens, publicIP, "token", all},
		{"certificate", "ratelimit", mutual, publicIP, "certificate", all},
		{"total", "ratelimit", nil, privateIP, "", tally{codes.OK: 100, codes.Unavailable: 5}},
		{"public", "ratelimit", nil, publicIP, "", capped(codes.PermissionDenied)},
		{"not listed", "ratelimit", []string{"TOKENRING_ENVOY_CALLERS=" + publicIP}, privateIP, "", capped(codes.PermissionDenied)},
		{"no token", "ratelimit", tokens, privateIP, "", capped(codes.Unauthenticated)},
		{"no certificate", "ratelimit", mutual, privateIP, "TLS", capped(codes.Unauthenticated)},
		{"no service", "serve --id a", nil, privateIP, "", capped(codes.Unimplemented)},
	} {
		inContainer(t, c.name, []string{privateIP, publicIP, podIP}, func(t *testing.T) {
			file(t, "tokens", "anonymous: false\ntokens: [{name: envoy, token: "+token+", may: [key]}]")
			certs.New(t).Issue(t, ".", "envoy")
			log := runNode(t, c.line, append(c.environ, "RUNTIME_ROOT=.", "TOKENRING_MAX_CONNS=400")...)
			awaitHealthy(t)
			ctx, options := t.Context(), []grpc.DialOption{}
			switch c.presents {
			case "token":
				ctx = metadata.AppendToOutgoingContext(ctx, "authorization", "Bearer "+token)
			case "certificate", "TLS":
				options = append(options, withTLS(t, c.presents == "certificate"))
			}
			got := tally{}
			for _, workers := range c.want {
				for range workers {
					got[newWorker(t, c.from, options...).call(ctx, t)]++
				}
			}
			if !maps.Equal(got, c.want) {
				t.Errorf("the workers got %v, want %v", got, c.want)
			}
			refused := c.want[codes.PermissionDenied]+c.want[codes.Unauthenticated] > 0
			if logged := strings.Contains(log.String(), "caller="+c.from); logged != refused {
				t.Errorf("the log names the caller: %t, want %t", logged, refused)
			}
		})
	}
}

// withTLS returns TLS by the files in the working directory.
func withTLS(t *testing.T, present bool) grpc.DialOption {
	t.Helper()
	ca, err := os.ReadFile("ca.crt")
	if err != nil {
		t.Fatal(err)
	}
	c := &tls.Config{RootCAs: x509.NewCertPool()}
	c.RootCAs.AppendCertsFromPEM(ca)
	if present {
		pair, err := tls.LoadX509KeyPair("tls.crt", "tls.key")
		if err != nil {
			t.Fatal(err)
		}
		c.Certificates = append(c.Certificates, pair)
	}
	return grpc.WithTransportCredentials(credentials.NewTLS(c))
}

func TestEnvoyFromPodNetwork(t *testing.T) {
	const otherSubnet = "2001:db8:0:2::1"
	for _, c := range []struct {
		name, line string
		environ    []string
		want       codes.Code // for the pod network
	}{
		{"ratelimit", "ratelimit", nil, codes.OK},
		{"listed callers", "ratelimit", []string{"TOKENRING_ENVOY_CALLERS=10.0.0.0/8"}, codes.PermissionDenied},
		{"serve", "serve --envoy-config config", nil, codes.PermissionDenied},
	} {
		inContainer(t, c.name, []string{"2001:db8:0:1:a::1/128", "203.0.113.1/24"}, func(t *testing.T) {
			runNode(t, c.line, append(c.environ, "RUNTIME_ROOT=.")...)
			awaitHealthy(t)
			addAddresses(t, podIP, otherSubnet) // after the start, so they are not the node's own
			for from, want := range map[string]codes.Code{podIP: c.want, otherSubnet: codes.PermissionDenied, publicIP: codes.PermissionDenied} {
				if got := newWorker(t, from).call(t.Context(), t); got != want {
					t.Errorf("%s: %v, want %v", from, got, want)
				}
			}
		})
	}
}
