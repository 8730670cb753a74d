package cluster

import (
	"bytes"
	"context"
	"encoding/hex"
	"encoding/json"
	"fmt"
	"io"
	"net"
	"net/http"
	"net/http/httptest"
	"os"
	"strings"
	"sync"
	"testing"

	collectorv1 "go.opentelemetry.io/proto/otlp/collector/trace/v1"
	commonv1 "go.opentelemetry.io/proto/otlp/common/v1"
	"google.golang.org/grpc"
	"google.golang.org/grpc/metadata"
	"google.golang.org/protobuf/proto"

	"github.com/tokenring/tokenring/test/internal/fixture"
	"github.com/tokenring/tokenring/test/support/harness"
	"github.com/tokenring/tokenring/test/support/wait"
)

// A mockCollector receives OTLP on loopback.
type mockCollector struct {
	collectorv1.UnimplementedTraceServiceServer
	mu       sync.Mutex // guards the following
	exported []byte     // all requests; concatenated messages decode as one
	tenant   string     // value of the header x-tenant
}

func (c *mockCollector) keep(request []byte, tenant []string) {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.exported, c.tenant = append(c.exported, request...), strings.Join(tenant, ",")
}

func (c *mockCollector) Export(ctx context.Context, r *collectorv1.ExportTraceServiceRequest) (*collectorv1.ExportTraceServiceResponse, error) {
	request, err := proto.Marshal(r)
	c.keep(request, metadata.ValueFromIncomingContext(ctx, "x-tenant"))
	return new(collectorv1.ExportTraceServiceResponse), err
}

// serve returns the variables that make a node export to the collector.
func (c *mockCollector) serve(t *testing.T, protocol string) []string {
	if protocol == "grpc" {
		l, err := net.Listen("tcp", "127.0.0.1:0")
		if err != nil {
			t.Fatal(err)
		}
		server := grpc.NewServer()
		collectorv1.RegisterTraceServiceServer(server, c)
		go func() { _ = server.Serve(l) }() // returns after Stop
		t.Cleanup(server.Stop)
		return []string{"OTEL_EXPORTER_OTLP_PROTOCOL=grpc", "OTEL_EXPORTER_OTLP_TRACES_ENDPOINT=http://" + l.Addr().String()}
	}
	server := httptest.NewServer(http.HandlerFunc(func(_ http.ResponseWriter, r *http.Request) {
		request, err := io.ReadAll(r.Body)
		if err != nil || r.URL.Path != "/v1/traces" {
			t.Errorf("export to %s: %v", r.URL.Path, err)
		}
		c.keep(request, r.Header.Values("X-Tenant"))
	}))
	t.Cleanup(server.Close)
	return []string{"OTEL_EXPORTER_OTLP_ENDPOINT=" + server.URL}
}

func stringAttributes(attributes []*commonv1.KeyValue) map[string]string {
	all := map[string]string{}
	for _, a := range attributes {
		all[a.GetKey()] = a.GetValue().GetStringValue()
	}
	return all
}

const tracedParent = "b7ad6b7169203331"

// tracedCheck sends a check in the trace with this id.
func tracedCheck(t *testing.T, n *harness.Node, traceID, query string) (a harness.Answer) {
	t.Helper()
	header := http.Header{"Traceparent": {"00-" + traceID + "-" + tracedParent + "-01"}, "X-Forwarded-For": {"203.0.113.7"}}
	reply, err := harness.Do(fixture.InTime(t), "GET", "http://"+n.HTTP+"/v1/check?"+query, nil, header)
	if err != nil || json.Unmarshal(reply.Body, &a) != nil {
		t.Fatalf("%s: %s, %v", query, reply.Body, err)
	}
	return a
}

// Each of two nodes exports with another protocol. Their spans name the node that decided, and arrive only because
// they are flushed at shutdown.
func TestTracesAreExported(t *testing.T) {
	c := harness.New(t, harness.Config{
		Nodes: 2, Flags: []string{"--forward-timeout", "10s", "--trusted-callers", "203.0.113.7"}, Limits: "limits: [{name: slots, concurrent: 9}]",
	})
	collectors := make([]mockCollector, 2)
	for i, protocol := range []string{"grpc", "http/protobuf"} {
		c.Nodes()[i].Env = append(collectors[i].serve(t, protocol), "OTEL_BSP_SCHEDULE_DELAY=3600000", "OTEL_EXPORTER_OTLP_HEADERS=x-tenant=shop",
			"OTEL_SERVICE_NAME=limiter", "OTEL_RESOURCE_ATTRIBUTES=region=eu", "OTEL_TRACES_SAMPLER=parentbased_always_off")
		c.Nodes()[i].Start()
	}
	c.WaitSettled(false)
	queries := []string{"limit=slots&key=private", "limit=slots", "limit=private", "private=1"}
	answers := map[string]harness.Answer{} // by trace id
	for i, n := range c.Nodes() {
		for j, query := range queries {
			traceID := fmt.Sprintf("%016x%016x", i+1, j)
			answers[traceID] = tracedCheck(t, n, traceID, query)
		}
		if _, err := n.Check(fixture.InTime(t), harness.Check{}); err != nil { // not sampled
			t.Fatal(err)
		}
	}
	for i, n := range c.Nodes() {
		n.Leave()
		got := &collectors[i]
		got.mu.Lock()
		defer got.mu.Unlock()
		var request collectorv1.ExportTraceServiceRequest
		if err := proto.Unmarshal(got.exported, &request); err != nil || len(request.GetResourceSpans()) != 1 || got.tenant != "shop" {
			t.Fatalf("%s exported %v for the tenant %q, %v, want one batch for shop", n.ID, &request, got.tenant, err)
		}
		batch := request.GetResourceSpans()[0]
		if r := stringAttributes(batch.GetResource().GetAttributes()); r["service.name"] != "limiter" || r["service.instance.id"] != n.ID || r["region"] != "eu" {
			t.Errorf("%s has the resource %v", n.ID, r)
		}
		spans := batch.GetScopeSpans()[0].GetSpans()
		if len(spans) != len(queries) {
			t.Errorf("%s exported %d spans, want %d", n.ID, len(spans), len(queries))
		}
		private := []string{"private", "203.0.113.7", "127.0.0.1"}
		for _, s := range spans {
			a, sent := answers[hex.EncodeToString(s.GetTraceId())]
			if !sent || hex.EncodeToString(s.GetParentSpanId()) != tracedParent {
				t.Errorf("%v does not continue the caller's trace", s)
			}
			if a.Error != nil {
				continue
			}
			private = append(private, a.Lease)
			if has := stringAttributes(s.GetAttributes()); has["tokenring.node"] != a.Node || has["tokenring.limit"] != "slots" || has["tokenring.result"] != "allowed" {
				t.Errorf("%s: the span has %v, and the response %+v", n.ID, has, a)
			}
		}
		for _, text := range private {
			if bytes.Contains(got.exported, []byte(text)) {
				t.Errorf("%s exported %q", n.ID, text)
			}
		}
	}
}

func TestConsoleExporter(t *testing.T) {
	c := harness.New(t, harness.Config{Nodes: 1})
	n := c.Nodes()[0]
	n.Env = []string{"OTEL_TRACES_EXPORTER=console", "OTEL_BSP_SCHEDULE_DELAY=1"}
	n.Start()
	c.WaitReady()
	traceID := strings.Repeat("ab", 16)
	tracedCheck(t, n, traceID, "")
	wait.For(t, harness.Slow, "the span to be printed", func() bool { return strings.Contains(n.Log(), traceID) })
}

func TestConsoleExporterOutlivesItsReader(t *testing.T) {
	reader, writer, err := os.Pipe()
	if err != nil {
		t.Fatal(err)
	}
	defer writer.Close()
	reader.Close()
	c := harness.New(t, harness.Config{Nodes: 1})
	n := c.Nodes()[0]
	n.Env, n.Stdout = []string{"OTEL_TRACES_EXPORTER=console", "OTEL_BSP_SCHEDULE_DELAY=1"}, writer
	n.Start()
	c.WaitReady()
	tracedCheck(t, n, strings.Repeat("ab", 16), "")
	wait.For(t, harness.Slow, "a warning", func() bool { return strings.Contains(n.Log(), "broken pipe") })
	n.Leave()
}

// A release without tracing ran with any OTEL_ variable, so none may keep its successor from starting.
func TestUnsupportedExporterTurnsTracingOff(t *testing.T) {
	c := harness.New(t, harness.Config{Nodes: 1})
	n := c.Nodes()[0]
	n.Env = []string{"OTEL_TRACES_EXPORTER=zipkin"}
	n.Start()
	c.WaitReady()
	tracedCheck(t, n, strings.Repeat("ab", 16), "")
	if log := n.Log(); !strings.Contains(log, "tracing is off") || !strings.Contains(log, `OTEL_TRACES_EXPORTER: \"zipkin\" is not supported`) {
		t.Errorf("the log does not explain why tracing is off: %s", log)
	}
}
