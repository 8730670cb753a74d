package page

import (
	"net/http"
	"testing"

	"github.com/tokenring/tokenring/test/support/harness"
)

// The page shows max_pause and colocate_with, and calls a pause by its name.
func TestPageOfAPause(t *testing.T) {
	c := harness.Start(t, harness.Config{Nodes: 1, Limits: `limits:
- {name: tokens, rate: 200k/m, max_wait: 1m}
- {name: requests, rate: 500/m, max_wait: 1m, max_pause: 10m, colocate_with: tokens}
`})
	n := c.Nodes()[0]
	for _, body := range []string{`{"limit":"requests","key":"vendor","pause_ms":600000}`, `{"limit":"requests","key":"vendor"}`} {
		if _, err := harness.Do(t.Context(), http.MethodPost, "http://"+n.HTTP+"/v1/check", []byte(body), nil); err != nil {
			t.Fatal(err)
		}
	}
	p := open(t, "http://"+n.Admin+"/")
	p.waitFor("#recent-notices", "vendor in requests\nPaused until ")
	p.openTab("#/limits")
	p.waitFor("#limits", "pauses up to 10m\ncolocated with tokens")
	p.lookUp("requests", "vendor", "")
	p.waitFor("#verdict", "Paused in requests until ")
	p.waitFor("#verdict code", "tokenring key unlock requests vendor")
	p.waitFor("#state", "Paused\nfor ")
	p.waitFor("#rule", "Pauses up to\n10m\nColocated with\ntokens")
	p.waitFor("#key-events", "Denied: paused")
	p.waitFor("#key-events", "Paused until ")
	fitsAllWidths(p, "pause")
	p.visit("#/limits/requests")
	p.waitFor("#parameters", "Pauses up to\n10m\nColocated with\ntokens")
}
