package embedded_test

import (
	"context"
	"io"
	"net"
	"net/http"
	"strings"
	"testing"

	"github.com/prometheus/client_golang/prometheus"

	"github.com/tokenring/tokenring/node/limits"
	tokenringv1 "github.com/tokenring/tokenring/proto/tokenring/v1"
	"github.com/tokenring/tokenring/test/support/harness"
	"github.com/tokenring/tokenring/test/support/wait"
	"github.com/tokenring/tokenring/transport/embedded"
)

func withModes() embedded.Config {
	const file = "limits: [{name: paced, rate: 1/h, burst: 1, max_wait: 24h}, {name: login, window: 1/1h, lockout: 2h}]"
	return embedded.Config{Limits: succeed(limits.Parse([]byte(file), limits.Allow)), Registry: prometheus.NewRegistry()}
}

func TestModesOverGRPC(t *testing.T) {
	n := startTraced(t, withModes())
	service := tokenringv1.NewRateLimitServiceClient(n.grpc)
	stream := succeed(service.CheckStream(n.ctx))
	type request = tokenringv1.CheckRequest
	type response = tokenringv1.CheckResponse
	for name, check := range map[string]func(*request) *response{
		"unary": func(m *request) *response { return succeed(service.Check(n.ctx, m)) },
		"batch": func(m *request) *response {
			return succeed(service.CheckBatch(n.ctx, &tokenringv1.CheckBatchRequest{Checks: []*request{m}})).Results[0]
		},
		"stream": func(m *request) *response {
			if err := stream.Send(&tokenringv1.CheckBatchRequest{Checks: []*request{m}}); err != nil {
				t.Fatal(err)
			}
			return succeed(stream.Recv()).Results[0]
		},
	} {
		const hour, window = 3_600_000, tokenringv1.Kind_WINDOW
		for _, c := range []struct {
			request                *request
			allowed, waits, locked bool
			kind                   tokenringv1.Kind
		}{
			{request: &request{Limit: "paced"}, allowed: true},
			{request: &request{Limit: "paced", MaxWaitMs: hour, DryRun: true}, allowed: true, waits: true},
			{request: &request{Limit: "paced", MaxWaitMs: hour}, allowed: true, waits: true},
			{request: &request{Limit: "paced", MaxWaitMs: hour}},
			{request: &request{Window: "1/1h"}, allowed: true, kind: window},
			{request: &request{Limit: "login"}, allowed: true, kind: window},
			{request: &request{Limit: "login", DryRun: true}, kind: window},
			{request: &request{Limit: "login"}, locked: true, kind: window},
		} {
			c.request.Key = &name
			if got := check(c.request); got.Allowed != c.allowed || (got.WaitMs > 0) != c.waits || got.Locked != c.locked || got.Kind != c.kind ||
				got.HasLockout != (got.Limit == "login") {
				t.Errorf("%s: %v, expected %+v", name, got, c)
			}
			span := describe(n.next())
			for attribute, expected := range map[string]bool{"wait_ms=": c.waits, "locked=true": c.locked, "dry_run=true": c.request.DryRun} {
				if strings.Contains(span, attribute) != expected {
					t.Errorf("%v: %s, expected %s: %t", c.request, span, attribute, expected)
				}
			}
		}
	}
	if err := stream.CloseSend(); err != nil {
		t.Error(err)
	}
}

func TestSleepersOfNode(t *testing.T) {
	c := withModes()
	c.MaxSleepers = 1
	n := startTraced(t, c)
	asleep := func(expected float64) {
		t.Helper()
		wait.For(t, harness.Slow, "tokenring_sleepers to change", func() bool {
			for _, family := range succeed(c.Registry.Gather()) {
				if family.GetName() == "tokenring_sleepers" {
					return family.Metric[0].Gauge.GetValue() == expected
				}
			}
			return false
		})
	}
	send := func(limit string) net.Conn {
		conn := succeed(net.Dial("tcp", n.http))
		t.Cleanup(func() { conn.Close() })
		succeed(io.WriteString(conn, "GET /v1/authorize/"+limit+"?max_wait_ms=86400000 HTTP/1.0\r\nHost: a\r\n\r\n"))
		return conn
	}
	expect := func(conn net.Conn, status int) {
		t.Helper()
		if got, expected := string(succeed(io.ReadAll(conn))), http.StatusText(status)+"\r\n"; !strings.Contains(got, expected) {
			t.Errorf("%s, expected %d", got, status)
		}
		if span := describe(n.next()); strings.Contains(span, "error") || strings.Contains(span, " result=denied") != (status == 429) {
			t.Errorf("%s, expected the verdict of status %d", span, status)
		}
	}
	expect(send("login"), 200) // a window cannot wait, which is no error here
	expect(send("paced"), 200)
	impatient := send("paced")
	asleep(1)
	expect(send("paced"), 429)
	impatient.Close()
	n.next()
	patient := send("paced")
	asleep(1)
	if err := n.Close(context.Background()); err != nil {
		t.Error(err)
	}
	expect(patient, 429)
	asleep(0)
}
