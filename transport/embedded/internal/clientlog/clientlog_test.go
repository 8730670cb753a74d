package clientlog

import (
	"bytes"
	"errors"
	"log/slog"
	"net/netip"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/prometheus/client_golang/prometheus"
	"github.com/prometheus/client_golang/prometheus/testutil"

	"github.com/tokenring/tokenring/test/support/golden"
)

// All clients that guess tokens are counted, but they cannot fill the log.
func TestStrangersAreCounted(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var out bytes.Buffer
		registry := prometheus.NewPedanticRegistry()
		refused := Unauthenticated(registry, slog.New(slog.NewTextHandler(&out, nil)))
		for range 100 {
			refused(netip.MustParseAddr("203.0.113.9"), errors.New("unknown"))
			time.Sleep(200 * time.Millisecond)
		}
		families, err := registry.Gather()
		if err != nil || len(families) != 1 {
			t.Fatalf("gathered %v, %v, want one metric", families, err)
		}
		help := families[0].GetHelp()
		golden.Text(t, "help", help)
		want := `
# HELP tokenring_unauthenticated_total ` + help + `
# TYPE tokenring_unauthenticated_total counter
tokenring_unauthenticated_total 100
`
		if err := testutil.GatherAndCompare(registry, strings.NewReader(want)); err != nil {
			t.Error(err)
		}
		if lines := strings.Count(out.String(), "from=203.0.113.9"); lines != 2 {
			t.Errorf("%d lines in 20 s, want 2:\n%s", lines, &out)
		}
	})
}
