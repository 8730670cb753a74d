package envoy

import (
	"io"
	"net/http"
	"os"
	"path/filepath"
	"regexp"
	"testing"
	"time"

	corev3 "github.com/envoyproxy/go-control-plane/envoy/config/core/v3"
	routev3 "github.com/envoyproxy/go-control-plane/envoy/config/route/v3"
	filterv3 "github.com/envoyproxy/go-control-plane/envoy/extensions/filters/http/ratelimit/v3"
	managerv3 "github.com/envoyproxy/go-control-plane/envoy/extensions/filters/network/http_connection_manager/v3"
	"golang.org/x/net/http2"
	"google.golang.org/grpc"
	"google.golang.org/grpc/credentials/insecure"
	healthv1 "google.golang.org/grpc/health/grpc_health_v1"

	"github.com/tokenring/tokenring/test/support/harness"
	"github.com/tokenring/tokenring/test/support/wait"
)

func TestExamplesLeaveADeadNodeSoon(t *testing.T) {
	const drain, timeout = 5 * time.Second, 250 * time.Millisecond // the nodes' default, and that of the other gateways
	for _, file := range []string{extAuthzExample, rateLimitExample} {
		e := exampleIn(t, file)
		check := partOf[*corev3.HealthCheck](t, e)
		round := max(check.GetInterval().AsDuration(), check.GetNoTrafficInterval().AsDuration()) + check.GetTimeout().AsDuration()
		if check.GetNoTrafficInterval() == nil || round*time.Duration(check.GetUnhealthyThreshold().GetValue()) >= drain {
			t.Errorf("%s needs longer than --drain to skip a node: %v", file, check)
		}
		// With 0, one failed health check of a Service's single address would stop all checks.
		if percent := e.cluster("tokenring").GetCommonLbConfig().GetHealthyPanicThreshold().GetValue(); percent != 1 {
			t.Errorf("%s has the panic threshold %v", file, percent)
		}
	}
	authz, rules := partOf[*corev3.HttpUri](t, exampleIn(t, extAuthzExample)), partOf[*filterv3.RateLimit](t, exampleIn(t, rateLimitExample))
	if authz.GetTimeout().AsDuration() != timeout || rules.GetTimeout().AsDuration() != timeout {
		t.Errorf("the timeouts are %v and %v, want %v", authz.GetTimeout(), rules.GetTimeout(), timeout)
	}
}

// Envoy's health checks carry no token, and have the name of the cluster as their host.
func TestNodesAnswerTheHealthChecks(t *testing.T) {
	tokens := filepath.Join(t.TempDir(), "tokens.yaml")
	if err := os.WriteFile(tokens, []byte("{anonymous: false, tokens: []}"), 0o600); err != nil {
		t.Fatal(err)
	}
	flags := []string{"--tokens", tokens, "--trusted-proxies", "192.0.2.1", "--trusted-callers", "192.0.2.1", "--drain", "1m"}
	node := harness.New(t, harness.Config{Nodes: 1, Flags: flags}).Nodes()[0]
	node.Start()
	defer node.Kill()
	wait.For(t, harness.Slow, "the node to be ready", node.Ready)
	conn, err := grpc.NewClient(node.GRPC, grpc.WithTransportCredentials(insecure.NewCredentials()), grpc.WithAuthority("tokenring"))
	if err != nil {
		t.Fatal(err)
	}
	defer conn.Close()
	service := partOf[*corev3.HealthCheck_GrpcHealthCheck](t, exampleIn(t, rateLimitExample)).GetServiceName()
	path := partOf[*corev3.HealthCheck_HttpHealthCheck](t, exampleIn(t, extAuthzExample)).GetPath()
	request, err := http.NewRequestWithContext(t.Context(), http.MethodGet, "http://"+node.HTTP+path, nil)
	if err != nil {
		t.Fatal(err)
	}
	request.Host, request.Close = "tokenring", true
	await := func(status int, serving healthv1.HealthCheckResponse_ServingStatus) {
		wait.For(t, harness.Slow, "both checks to report "+serving.String(), func() bool {
			overGRPC, err := healthv1.NewHealthClient(conn).Check(t.Context(), &healthv1.HealthCheckRequest{Service: service})
			if err != nil {
				t.Fatal(err)
			}
			overHTTP, err := http.DefaultClient.Do(request)
			if err != nil {
				t.Fatal(err)
			}
			defer overHTTP.Body.Close()
			return overHTTP.StatusCode == status && overGRPC.GetStatus() == serving
		})
	}
	await(http.StatusOK, healthv1.HealthCheckResponse_SERVING)
	node.BeginLeaving()
	await(http.StatusServiceUnavailable, healthv1.HealthCheckResponse_NOT_SERVING)
}

// gRPC closes a connection at the third ping that comes too early. The test spends two of those first, so that it
// has to wait for only one interval.
func TestNodesAcceptTheKeepalive(t *testing.T) {
	interval := partOf[*corev3.KeepaliveSettings](t, exampleIn(t, rateLimitExample)).GetInterval().AsDuration()
	node := harness.Start(t, harness.Config{Nodes: 1}).Nodes()[0]
	must := func(err error) {
		t.Helper()
		if err != nil {
			t.Fatal(err)
		}
	}
	conn, err := harness.Dial(t.Context(), node.GRPC)
	must(err)
	defer conn.Close()
	must(conn.SetDeadline(time.Now().Add(interval + harness.Slow)))
	_, err = io.WriteString(conn, http2.ClientPreface)
	must(err)
	frames := http2.NewFramer(conn, conn)
	for _, pause := range []time.Duration{0, 0, 0, interval} {
		time.Sleep(pause)
		must(frames.WriteSettings())
		must(frames.WritePing(false, [8]byte{}))
	}
	must(frames.WriteSettings()) // a GOAWAY would precede the acknowledgement of this fifth one
	for acknowledged := 0; acknowledged < 5; {
		frame, err := frames.ReadFrame()
		must(err)
		switch frame := frame.(type) {
		case *http2.GoAwayFrame:
			t.Fatalf("the node closed the connection: %s", frame.DebugData())
		case *http2.SettingsFrame:
			if frame.IsAck() {
				acknowledged++
			}
		}
	}
}

func TestLinesThatSkipPaths(t *testing.T) {
	for _, file := range []string{extAuthzExample, rateLimitExample} {
		e, err := readExample(regexp.MustCompile(`(?m)^( {14})#(- |  )`).ReplaceAllString(shipped(t, file), "$1$2"))
		if err != nil {
			t.Fatalf("%s: %v", file, err)
		}
		route, config := partOf[*routev3.Route](t, e), &routev3.FilterConfig{}
		filter := partOf[*managerv3.HttpFilter](t, e).GetName()
		if err := route.GetTypedPerFilterConfig()[filter].UnmarshalTo(config); err != nil || !config.GetDisabled() {
			t.Errorf("%s does not disable the filter %s: %v", file, filter, err)
		}
		pattern := regexp.MustCompile("^(?:" + route.GetMatch().GetSafeRegex().GetRegex() + ")$")
		for path, want := range map[string]bool{"/healthz": true, "/static/js/a.js": true, "/": false, "/static/../login": false} {
			if pattern.MatchString(path) != want {
				t.Errorf("%s skips %s: %v", file, path, !want)
			}
		}
	}
}
