package page

import (
	"testing"

	"github.com/tokenring/tokenring/test/support/harness"
)

// The page shows windows and the options of limits, and for how long a key is locked out.
func TestPageOfALockout(t *testing.T) {
	c := harness.Start(t, harness.Config{Nodes: 1, Limits: `limits:
- {name: login, window: 1/90m, lockout: 3h}
- {name: vendor, rate: 50/s, max_wait: 5s}
`})
	n := c.Nodes()[0]
	for range 2 {
		if _, err := n.Check(t.Context(), harness.Check{Limit: "login", Key: "alice"}); err != nil {
			t.Fatal(err)
		}
	}
	p := open(t, "http://"+n.Admin+"/")
	p.waitFor("#recent-notices", "alice in login\nLocked out until ")
	p.openTab("#/limits")
	p.waitFor("#limits", "window 1/1h30m\nlockout 3h")
	p.waitFor("#limits", "waits up to 5s")
	p.lookUp("login", "alice", "")
	p.waitFor("#verdict", "Locked out of login until ")
	p.waitFor("#verdict code", "tokenring key unlock login alice")
	p.waitFor("#state", "Locked out\nfor ")
	p.waitFor("#state", "Remaining\n0 of 1\nWindow\n1 h 30 min")
	p.waitFor("#rule", "Lockout\n3h")
	p.waitFor("#key-events", "Locked out until ")
	fitsAllWidths(p, "lockout")
}
