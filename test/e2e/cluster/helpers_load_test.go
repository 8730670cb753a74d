package cluster

import (
	"context"
	"fmt"
	"slices"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/tokenring/tokenring/test/support/harness"
	"github.com/tokenring/tokenring/test/support/wait"
)

// A sample is one check under load and its answer.
type sample struct {
	at     time.Time // when it was answered
	took   time.Duration
	asked  string // id of the node that was asked
	key    string
	cost   int64
	answer harness.Answer
	err    error
}

// load is a steady stream of checks from many clients, spread over nodes and keys.
type load struct {
	nodes   atomic.Pointer[[]*harness.Node] // nodes that are asked
	stop    context.CancelFunc
	clients sync.WaitGroup

	mu      sync.Mutex // guards samples
	samples []sample
}

// pace is the pause of one client between two checks. At 20 ms, loadClients keep most of a core busy, which is too much for
// tests that run side by side.
var pace = chaosForm(60*time.Millisecond, 20*time.Millisecond)

// volley is how many clients send at the same moment. Their checks compete, and share the messages between nodes.
var volley = chaosForm(8, 1)

// startLoad runs clients until end is called. Each asks the nodes in turn, and check returns the i-th check
// of a client.
func startLoad(t *testing.T, clients int, nodes []*harness.Node, check func(client, i int) harness.Check) *load {
	return startPacedLoad(t, clients, pace, nodes, check)
}

// startPacedLoad is startLoad with another pause between two checks of a client.
func startPacedLoad(t *testing.T, clients int, pace time.Duration, nodes []*harness.Node, check func(client, i int) harness.Check) *load {
	ctx, cancel := context.WithCancel(t.Context())
	l := &load{stop: cancel}
	l.nodes.Store(&nodes)
	for client := range clients {
		l.clients.Go(func() {
			<-time.After(pace * time.Duration(client-client%volley) / time.Duration(clients)) // not all at the same moment
			tick := time.NewTicker(pace)
			defer tick.Stop()
			for i := 0; ; i++ {
				select {
				case <-ctx.Done():
					return
				case <-tick.C:
					l.one(client, i, check(client, i))
				}
			}
		})
	}
	t.Cleanup(func() { l.end() })
	return l
}

func (l *load) one(client, i int, c harness.Check) sample {
	nodes := *l.nodes.Load()
	n := nodes[(client+i)%len(nodes)]
	cost := int64(1)
	if c.Cost != nil {
		cost = *c.Cost
	}
	begin := time.Now()
	a, err := n.Check(context.Background(), c)
	now := time.Now()
	l.mu.Lock()
	defer l.mu.Unlock()
	l.samples = append(l.samples, sample{at: now, took: now.Sub(begin), asked: n.ID, key: c.Key, cost: cost, answer: a, err: err})
	return l.samples[len(l.samples)-1]
}

// ask makes the clients ask these nodes from now on.
func (l *load) ask(nodes ...*harness.Node) { l.nodes.Store(&nodes) }

// end stops the clients and returns all samples.
func (l *load) end() []sample {
	l.stop()
	l.clients.Wait()
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.samples
}

// seen returns how many samples there are, and whether one of them matches, from the given one on.
func (l *load) seen(from int, match func(sample) bool) (int, bool) {
	l.mu.Lock()
	defer l.mu.Unlock()
	return len(l.samples), slices.ContainsFunc(l.samples[min(from, len(l.samples)):], match)
}

// await waits for that many more samples.
func (l *load) await(t *testing.T, more int) {
	t.Helper()
	before, _ := l.seen(0, none)
	wait.For(t, harness.Slow, "checks under load", func() bool { n, _ := l.seen(0, none); return n >= before+more })
}

// latencies describes how long answers took.
func latencies(samples []sample) string {
	var took []time.Duration
	for _, s := range samples {
		took = append(took, s.took)
	}
	slices.Sort(took)
	return fmt.Sprintf("%d answers, p50 %v, p99 %v, max %v", len(took),
		quantile(took, 0.5).Round(10*time.Microsecond), quantile(took, 0.99).Round(10*time.Microsecond), quantile(took, 1).Round(10*time.Microsecond))
}

const (
	loadClients = 64
	loadKeys    = 300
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

// none matches no sample.
func none(sample) bool { return false }

// holdersOf asks a node for each key of the load, and returns the ids of the nodes that hold them.
func holdersOf(t *testing.T, n *harness.Node) map[string]string {
	t.Helper()
	holders := map[string]string{}
	look := int64(0)
	for i := range loadKeys {
		a, err := n.Check(inTime(t), harness.Check{Limit: "api", Key: loadKey(i), Cost: &look})
		if err != nil || a.Degraded {
			t.Fatalf("looking at %s: %+v, %v", loadKey(i), a, err)
		}
		holders[loadKey(i)] = a.Node
	}
	return holders
}

// twentyBurst is the burst of limit twenty of loadLimits.
const twentyBurst = 20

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
