package envoy

import (
	"context"
	"crypto/tls"
	"crypto/x509"
	"net"
	"net/http"
	"os"
	"regexp"
	"strings"
	"testing"

	routev3 "github.com/envoyproxy/go-control-plane/envoy/config/route/v3"
	tlsv3 "github.com/envoyproxy/go-control-plane/envoy/extensions/transport_sockets/tls/v3"
	rlsv3 "github.com/envoyproxy/go-control-plane/envoy/service/ratelimit/v3"
	"google.golang.org/grpc"
	"google.golang.org/grpc/credentials/insecure"

	"github.com/tokenring/tokenring/test/support/certs"
	"github.com/tokenring/tokenring/test/support/harness"
	"github.com/tokenring/tokenring/test/support/repo"
	"github.com/tokenring/tokenring/test/support/wait"
)

var commentedOut = regexp.MustCompile(`(?m)^    #(\w|  )`)

// tlsDialer uncomments the lines for TLS in an example, and returns a dialer that does what they say. Like Envoy by
// default, it goes no higher than TLS 1.2.
func tlsDialer(t *testing.T, file, ca string) *tls.Dialer {
	t.Helper()
	text := strings.Replace(commentedOut.ReplaceAllString(shipped(t, file), "    $1"), "/etc/tokenring/ca.crt", ca, 1)
	e, err := readExample(text)
	if err != nil {
		t.Fatalf("%s: %v", file, err)
	}
	upstream := &tlsv3.UpstreamTlsContext{}
	if err := e.cluster("tokenring").GetTransportSocket().GetTypedConfig().UnmarshalTo(upstream); err != nil {
		t.Fatalf("%s has no lines for TLS: %v", file, err)
	}
	common := upstream.GetCommonTlsContext()
	names, roots := common.GetValidationContext().GetMatchTypedSubjectAltNames(), x509.NewCertPool()
	pem, err := os.ReadFile(common.GetValidationContext().GetTrustedCa().GetFilename())
	if err != nil || !roots.AppendCertsFromPEM(pem) || len(names) != 1 || names[0].GetSanType() != tlsv3.SubjectAltNameMatcher_DNS {
		t.Fatalf("%s does not verify a CA and one DNS name: %v", file, err)
	}
	return &tls.Dialer{Config: &tls.Config{
		ServerName: names[0].GetMatcher().GetExact(), RootCAs: roots, NextProtos: common.GetAlpnProtocols(), MaxVersion: tls.VersionTLS12,
	}}
}

func TestTLSLinesOfTheExamples(t *testing.T) {
	a := certs.New(t)
	a.Names = []string{"tokenring"}
	cert, key, ca := a.Issue(t, t.TempDir(), "node")
	rules := repo.Path("docs/gateways", rulesExample)
	node := harness.New(t, harness.Config{Nodes: 1, Flags: []string{"--tls-cert", cert, "--tls-key", key, "--envoy-config", rules}}).Nodes()[0]
	node.Start()
	wait.For(t, harness.Slow, "the node to be ready", func() bool { return strings.Contains(node.Log(), "msg=ready") })

	transport := &http.Transport{DialTLSContext: tlsDialer(t, extAuthzExample, ca).DialContext}
	defer transport.CloseIdleConnections()
	response, err := (&http.Client{Transport: transport, Timeout: harness.Slow}).Get("https://" + node.HTTP + "/v1/authorize/default/")
	if err != nil {
		t.Fatal(err)
	}
	defer response.Body.Close()
	if response.StatusCode != http.StatusOK {
		t.Errorf("ext_authz got %d", response.StatusCode)
	}

	// gRPC's own credentials would add the protocol that the example has to name.
	dialer := tlsDialer(t, rateLimitExample, ca)
	dial := func(ctx context.Context, addr string) (net.Conn, error) { return dialer.DialContext(ctx, "tcp", addr) }
	conn, err := grpc.NewClient(node.GRPC, grpc.WithTransportCredentials(insecure.NewCredentials()), grpc.WithContextDialer(dial))
	if err != nil {
		t.Fatal(err)
	}
	defer conn.Close()
	host := partOf[*routev3.VirtualHost](t, exampleIn(t, rateLimitExample))
	request := &rlsv3.RateLimitRequest{Domain: "shop", Descriptors: descriptorsOf(t, host, visit{from: "192.0.2.1"})}
	decision, err := rlsv3.NewRateLimitServiceClient(conn).ShouldRateLimit(t.Context(), request)
	if err != nil || decision.GetStatuses()[0].GetLimitRemaining() != 99 {
		t.Errorf("the rate limit filter got %v, %v", decision, err)
	}
}
