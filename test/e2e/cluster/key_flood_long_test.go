//go:build long

package cluster

import (
	"encoding/json"
	"fmt"
	"net/http"
	"strconv"
	"sync"
	"sync/atomic"
	"testing"

	"github.com/tokenring/tokenring/test/internal/fixture"
	"github.com/tokenring/tokenring/test/support/harness"
)

// 50 000 clients with different addresses send one check each to a node that holds at most 10 000 buckets.
// The node never holds more, and still allows all these checks. A busy client that had spent its burst before
// has no token after the flood either.
func TestFloodOfAddresses(t *testing.T) {
	const clients, most = 50_000, 10_000
	c := harness.Start(t, harness.Config{
		Nodes: 1, Flags: []string{"--max-keys", strconv.Itoa(most)},
		Limits: "limits:\n  - {name: default, rate: 1/m, burst: 20}\n",
	})
	n := c.Nodes()[0]
	busy := address(clients + 1)
	for range 20 {
		if a := checkFrom(t, n, busy); !a.Allowed {
			t.Fatalf("the busy client's first checks: %+v", a)
		}
	}
	var refused, over, next atomic.Int64
	var wg sync.WaitGroup
	for range 16 {
		wg.Go(func() {
			for i := next.Add(1); i <= clients; i = next.Add(1) {
				if a := checkFrom(t, n, address(int(i))); !a.Allowed || a.Degraded || a.Remaining != 19 {
					refused.Add(1)
				}
				if i%1000 == 0 && n.Metric("tokenring_keys") > most {
					over.Add(1)
				}
				if i%500 == 0 && checkFrom(t, n, busy).Allowed {
					t.Error("the busy client's bucket has filled during the flood")
				}
			}
		})
	}
	wg.Wait()
	if refused.Load() > 0 || over.Load() > 0 {
		t.Errorf("%d of %d clients were denied, and %d times more than %d buckets were held",
			refused.Load(), clients, over.Load(), most)
	}
	if a := checkFrom(t, n, busy); a.Allowed || a.Remaining != 0 {
		t.Errorf("the busy client after the flood: %+v, want an empty bucket", a)
	}
	held, lossy, full := n.Metric("tokenring_keys"), n.Metric(`tokenring_evictions_total{kind="lossy"}`), n.Metric(`tokenring_evictions_total{kind="full"}`)
	t.Logf("%d clients: %v buckets held, %v evicted with a loss, %v full", clients, held, lossy, full)
	if held > most || held < most*9/10 || held+lossy+full != clients+1 {
		t.Errorf("%v buckets are held, and %v and %v were evicted, which is not the number of %d clients",
			held, lossy, full, clients+1)
	}
}

// address returns a public address for each number.
func address(i int) string { return fmt.Sprintf("203.%d.%d.%d", i>>16, i>>8&255, i&255) }

// checkFrom sends a check as a proxy does, for the client at an address.
func checkFrom(t *testing.T, n *harness.Node, addr string) harness.Answer {
	t.Helper()
	reply, err := harness.Do(fixture.InTime(t), http.MethodGet, "http://"+n.HTTP+"/v1/check", nil, http.Header{"X-Forwarded-For": {addr}})
	if err != nil {
		t.Error(err)
		return harness.Answer{}
	}
	var a harness.Answer
	if err := json.Unmarshal(reply.Body, &a); err != nil || a.Key != addr {
		t.Errorf("from %s: status %d, %s", addr, reply.Status, reply.Body)
	}
	return a
}
