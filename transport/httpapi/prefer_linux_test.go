package httpapi

import (
	"context"
	"net"
	"testing"
	"time"

	"github.com/tokenring/tokenring/node"
)

// A stalledNode decides a check once it has received a signal.
type stalledNode struct {
	*node.Node
	resume chan struct{}
}

func (n stalledNode) Check(ctx context.Context, waited time.Duration, checks []node.Check, answers []node.Answer) {
	<-n.resume
	n.Node.Check(ctx, waited, checks, answers)
}

func TestReleaseOnCloseUndoesTheWholeCheck(t *testing.T) {
	n := stalledNode{startNode(t, `limits:
- {name: slots, concurrent: 2, hold: 1h}
- {name: billed, quota: 10000/month, anchor_day: 1, plans: {pro: {quota: 20000/month}}}
- {name: rate, rate: 0, burst: 10000, lockout: 1h}
- {name: window, window: 10/1h}
- {name: trial, rate: 0, burst: 5000, shadow: true}
- {name: metered, quota: 5000/876000h, shadow: true}`), make(chan struct{}, 1)}
	_, addr := start(t, Config{Limiter: n, Leases: n})
	const body = `{"key":"k","plan":"pro","anchor_day":17,"limits":["slots","billed","rate","window","trial","metered"],"costs":[1,4000,4000,3,4000,4000]}`
	for _, c := range []struct {
		prefer string
		status int
	}{{preferDetails, 200}, {preferRelease, 400}} {
		conn := dial(t, addr)
		conn.send(post("/v1/check", body, "Prefer: "+c.prefer))
		if err := conn.Conn.(*net.TCPConn).CloseWrite(); err != nil {
			t.Fatal(err)
		}
		n.resume <- struct{}{}
		if res := conn.receive("POST"); res.StatusCode != c.status {
			t.Fatalf("%s: %d %s, want %d", c.prefer, res.StatusCode, res.body, c.status)
		}
		// Only the first check counts. The second is a shadow denial of trial, which takes nothing, and of metered, which does.
		for limit, remaining := range map[string]int64{"slots": 1, "billed": 16000, "rate": 6000, "window": 7, "trial": 1000, "metered": 1000} {
			peek, answers := node.Check{Limit: limit, Key: "k"}, make([]node.Answer, 1)
			if limit == "billed" {
				peek.Plan, peek.AnchorDay = "pro", 17
			}
			if n.Node.Check(t.Context(), 0, []node.Check{peek}, answers); answers[0].Remaining != remaining {
				t.Errorf("%s: %s has %d left, want %d", c.prefer, limit, answers[0].Remaining, remaining)
			}
		}
	}
}
