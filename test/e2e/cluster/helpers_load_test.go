package cluster

import (
	"encoding/json"
	"fmt"
	"net/http"
	"strconv"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/tokenring/tokenring/test/internal/fixture"
	"github.com/tokenring/tokenring/test/support/harness"
	"github.com/tokenring/tokenring/test/support/wait"
)

const (
	loadKeys = 300
	// budget is a --forward-timeout that is longer than the default, so that a busy machine alone makes no
	// answer degraded.
	budget = time.Second
	// found is how long the keys of a silent node may get degraded answers.
	found = 3 * time.Second
	// margin is how much longer than its bound something may take under the load of a test. The logs have the
	// measured times, which can be compared with the bounds themselves.
	margin = 2 * time.Second
)

const loadLimits = `
limits:
  - {name: api, rate: 12/s, burst: 12}
  - {name: twenty, rate: 0, burst: 20}
`

func loadKey(i int) string { return fmt.Sprintf("load-%d", i%loadKeys) }

// holdersOf asks a node for each key of the load, and returns the ids of the nodes that hold them.
func holdersOf(t *testing.T, n *harness.Node) map[string]string {
	t.Helper()
	holders := map[string]string{}
	look := int64(0)
	for i := range loadKeys {
		a, err := n.Check(fixture.InTime(t), harness.Check{Limit: "api", Key: loadKey(i), Cost: &look})
		if err != nil || a.Degraded {
			t.Fatalf("looking at %s: %+v, %v", loadKey(i), a, err)
		}
		holders[loadKey(i)] = a.Node
	}
	return holders
}

// generations is a load on buckets that hold twenty tokens and do not refill. Each slot checks one bucket
// until it must be empty, and then goes on to the next. If tokens are forgotten, a bucket gives more than
// twenty.
type generations struct{ slots [100]atomic.Int64 }

func (g *generations) check(client, i int) harness.Check {
	slot := (client*7 + i) % len(g.slots)
	return harness.Check{Limit: "twenty", Key: fmt.Sprintf("slot-%d-%d", slot, (g.slots[slot].Add(1)-1)/generationAsks)}
}

// generationAsks is how often a slot checks one bucket.
const generationAsks = 30

// tokensLeft counts the buckets of spend by the tokens that they have left. It waits until holders have decided
// that for each one. A check that arrives late takes nothing.
func tokensLeft(t *testing.T, nodes []*harness.Node, kind string) map[int64]int {
	t.Helper()
	left := map[int64]int{}
	for i := range fixture.SplitKeys {
		c := harness.Check{Limit: "ten", Key: fmt.Sprintf("%s-%d", kind, i), Cost: new(int64)}
		var a harness.Answer
		wait.For(t, harness.Slow, "a holder to decide "+c.Key, func() bool {
			var err error
			a, err = nodes[i%len(nodes)].Check(fixture.InTime(t), c)
			return err == nil && !a.Degraded
		})
		left[a.Remaining]++
	}
	return left
}

// fill makes that many buckets, each with one token taken.
func fill(t *testing.T, c *harness.Cluster, limit string, buckets int) {
	t.Helper()
	const each = 1000
	nodes := fixture.Running(c)
	var next atomic.Int64
	var callers sync.WaitGroup
	for range 8 {
		callers.Go(func() {
			for b := int(next.Add(1)) - 1; b < buckets/each; b = int(next.Add(1)) - 1 {
				checks := make([]harness.Check, each)
				for i := range checks {
					checks[i] = harness.Check{Limit: limit, Key: strconv.Itoa(b*each + i)}
				}
				body, err := json.Marshal(map[string]any{"checks": checks})
				if err != nil {
					t.Error(err)
					return
				}
				reply, err := harness.Do(fixture.InTime(t), http.MethodPost, "http://"+nodes[b%len(nodes)].HTTP+"/v1/checks", body, nil)
				if err != nil || reply.Status != http.StatusOK || strings.Count(string(reply.Body), `"allowed":true`) != each {
					t.Errorf("batch %d: status %d, %v", b, reply.Status, err)
				}
			}
		})
	}
	callers.Wait()
}
