//go:build long

package cluster

import (
	"fmt"
	"io"
	"net/http"
	"net/http/httptest"
	"strings"
	"testing"

	"github.com/tokenring/tokenring/test/support/harness"
	"github.com/tokenring/tokenring/test/support/wait"
)

// The collector fails some exports and then stalls. Exports may take an hour, so a check or a shutdown that waited for
// one would exceed the test's timeouts.
func TestTracingWithBrokenCollector(t *testing.T) {
	const failures = 5
	exports := make(chan struct{}, failures+1)
	server := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		_, _ = io.Copy(io.Discard, r.Body) // so that the server notices the end of the connection
		if exports <- struct{}{}; len(exports) > failures {
			<-r.Context().Done()
		}
		w.WriteHeader(http.StatusInternalServerError)
	}))
	t.Cleanup(server.Close)
	c := harness.New(t, harness.Config{Nodes: 1})
	n := c.Nodes()[0]
	n.Env = []string{
		"OTEL_EXPORTER_OTLP_ENDPOINT=" + server.URL, "OTEL_EXPORTER_OTLP_TIMEOUT=3600000", "OTEL_BSP_EXPORT_TIMEOUT=3600000",
		"OTEL_BSP_MAX_QUEUE_SIZE=10", "OTEL_BSP_MAX_EXPORT_BATCH_SIZE=1", "OTEL_EXPORTER_OTLP_HEADERS=malformed",
	}
	n.Start()
	c.WaitReady()
	for i := range 100 {
		tracedCheck(t, n, fmt.Sprintf("%032x", i+1), "")
	}
	wait.For(t, harness.Slow, "an export to stall", func() bool { return len(exports) > failures })
	n.Leave()
	for text, want := range map[string]int{"tracing failed": 1, "export the last spans": 1, `msg="parse headers"`: 1} {
		if got := strings.Count(n.Log(), text); got != want {
			t.Errorf("the log has %s %d times, want %d", text, got, want)
		}
	}
}
