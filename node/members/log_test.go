package members

import (
	"fmt"
	"log/slog"
	"strings"
	"testing"

	"github.com/prometheus/client_golang/prometheus"

	"github.com/tokenring/tokenring/node/refusals"
	"github.com/tokenring/tokenring/test/support/wait"
)

func TestWhatMemberlistRefuses(t *testing.T) {
	for _, c := range []struct{ line, from, what string }{
		{"[ERR] memberlist: msg type (74) not supported from=192.0.2.1:7946", "192.0.2.1:7946", "msg type (74) not supported"},
		{`[ERR] memberlist: discarding packet with unacceptable label " from=x": from=[::1]:1`, "[::1]:1", `discarding packet with unacceptable label " from=x":`},
		{"[ERR] memberlist: Failed to send ack: refused from=192.0.2.1:7946", "", ""},
		{"[ERR] memberlist: Failed to push local state: timeout from=192.0.2.1:7946", "", ""},
		{"[ERR] memberlist: Push/Pull with a failed: timeout", "", ""},
		{"[DEBUG] memberlist: Stream connection from=192.0.2.1:7946", "", ""},
	} {
		from, what, ok := parseRefusal(c.line)
		if from != c.from || what != c.what || ok != (c.what != "") {
			t.Errorf("%s: from %q, %q, %v", c.line, from, what, ok)
		}
	}
}

// A node of another cluster is counted as refused.
func TestAnotherClusterIsCounted(t *testing.T) {
	r := prometheus.NewRegistry()
	a := start(t, Config{ID: "a", Refused: refusals.New(r, slog.New(slog.DiscardHandler))})
	start(t, Config{ID: "b", Cluster: "other", Seeds: []string{a.Gossip()}})
	wait.For(t, slow, "the other cluster to be refused", func() bool { return counted(t, r, refusals.Member) > 0 })
}

func counted(t *testing.T, r prometheus.Gatherer, k refusals.Kind) float64 {
	t.Helper()
	families, err := r.Gather()
	if err != nil {
		t.Fatal(err)
	}
	for _, m := range families[0].Metric {
		if m.Label[0].GetValue() == string(k) {
			return m.Counter.GetValue()
		}
	}
	return 0
}

// A node that accepts plain text takes a packet with an unknown key for a malformed one. Its warning names the likely cause.
func TestUnknownKeyIsNamedBesidePlainText(t *testing.T) {
	for _, acceptsPlain := range []bool{false, true} {
		var out strings.Builder
		refused := refusals.New(prometheus.NewRegistry(), slog.New(slog.NewTextHandler(&out, nil)))
		w := logWriter{logger: slog.New(slog.DiscardHandler), refused: refused, acceptsPlain: acceptsPlain}
		fmt.Fprintln(w, "[ERR] memberlist: Failed to decode indirect ping request: msgpack decode error from=192.0.2.1:7946")
		if !strings.Contains(out.String(), "msgpack") || strings.Contains(out.String(), "--gossip-keys") != acceptsPlain {
			t.Errorf("accepts plain text: %v: the warning is %q", acceptsPlain, &out)
		}
	}
}
