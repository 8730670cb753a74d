package refusals

import (
	"bytes"
	"errors"
	"fmt"
	"log/slog"
	"strings"
	"testing"

	"github.com/prometheus/client_golang/prometheus"
	"github.com/prometheus/client_golang/prometheus/testutil"

	"github.com/tokenring/tokenring/test/support/golden"
)

func TestOneLineForEachPeerAndKind(t *testing.T) {
	var out bytes.Buffer
	l := New(prometheus.NewPedanticRegistry(), slog.New(slog.NewTextHandler(&out, nil)))
	for port := range 1000 {
		l.Add(fmt.Sprintf("192.0.2.1:%d", port), Malformed, errors.New("no\nmessage"))
	}
	l.Add("192.0.2.1:1", Oversized, errors.New("long"))
	l.Add("[2001:db8::1]:1", Malformed, errors.New("x"))
	if lines := strings.Count(out.String(), "\n"); lines != 3 || !strings.Contains(out.String(), "from=192.0.2.1 kind=malformed") {
		t.Errorf("%d lines were logged, want 3:\n%s", lines, &out)
	}
	if n := testutil.ToFloat64(l.total.WithLabelValues("malformed")); n != 1001 {
		t.Errorf("%v malformed ones were counted, want 1001", n)
	}
	(*Log)(nil).Add("192.0.2.1:1", Malformed, errors.New("x"))
}

// While encryption is being turned on, the nodes that have yet to restart reject the gossip of the others.
func TestAdviceCoversEncryption(t *testing.T) {
	var out bytes.Buffer
	l := New(prometheus.NewPedanticRegistry(), slog.New(slog.NewTextHandler(&out, nil)))
	l.Add("192.0.2.1:1", Gossip, errors.New("x"))
	_, record, logged := strings.Cut(out.String(), " level=")
	if !logged {
		t.Fatal("nothing is logged")
	}
	golden.Text(t, "", record)
}

// A sender that forges many addresses fills neither the memory nor the log.
func TestManyPeers(t *testing.T) {
	var out bytes.Buffer
	l := New(prometheus.NewPedanticRegistry(), slog.New(slog.NewTextHandler(&out, nil)))
	for i := range 3 * mostKnown {
		l.Add(fmt.Sprint(i), Gossip, errors.New("x"))
	}
	if lines := strings.Count(out.String(), "\n"); lines != mostKnown || len(l.known) != mostKnown {
		t.Errorf("%d lines were logged and %d pairs are known, want %d", lines, len(l.known), mostKnown)
	}
}
