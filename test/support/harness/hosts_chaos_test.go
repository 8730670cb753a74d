//go:build chaos

package harness_test

import (
	"net/http"
	"testing"
	"time"

	"github.com/tokenring/tokenring/test/support/harness"
	"github.com/tokenring/tokenring/test/support/wait"
)

// The clock of a node is an hour fast, and a moment later an hour slow.
func TestUnsteadyClocks(t *testing.T) {
	n := harness.Start(t, harness.Config{Nodes: 1, Unsteady: true}).Nodes()[0]
	for _, wrong := range []time.Duration{time.Hour, -time.Hour} {
		wait.For(t, harness.Slow, "the clock to be set", func() bool {
			reply, err := harness.Do(t.Context(), "GET", "http://"+n.Admin+"/metrics", nil, nil)
			at, parsed := http.ParseTime(reply.Header.Get("Date"))
			return err == nil && parsed == nil && time.Until(at).Round(time.Minute) == wrong
		})
	}
}
