package nemesis

import (
	"context"
	"fmt"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"google.golang.org/grpc"

	"github.com/tokenring/tokenring/test/support/harness"
	"github.com/tokenring/tokenring/transport/client"
)

// limits are the limits of the load. Clients check one bucket asks times, and then the next one of its limit.
// By then a bucket without refill should be empty. If it forgets that tokens were taken, it gives too many.
// So each fault meets buckets of all ages.
var limits = []load{
	{Limit{"few", 0, 20, false}, 30},
	{Limit{"many", 0, 200, true}, 260},
	{Limit{"slow", 2, 10, true}, 300},
	{Limit{"fast", 20, 15, false}, 600},
	// Neither the period nor a place ends during a run, so these buckets have to obey as the first ones do.
	{Limit{"quota", 0, 20, true}, 30},
	{Limit{"places", 0, 20, false}, 30},
}

type load struct {
	Limit
	asks int64
}

// limitsOf returns the limits of a schedule, and their file. Only with a minimum do some have the policy deny.
func limitsOf(s Schedule) (loads []load, file string) {
	loads, file = slices.Clone(limits), limitsFile
	for i := range loads {
		l := &loads[i]
		if l.Denies = l.Denies && s.Minimum > 0; l.Denies {
			file = strings.Replace(file, "name: "+l.Name+",", "name: "+l.Name+", on_failure: deny,", 1)
		}
	}
	return loads, file
}

const limitsFile = `
limits:
  - {name: few, rate: 0, burst: 20}
  - {name: many, rate: 0, burst: 200}
  - {name: slow, rate: 2/s, burst: 10}
  - {name: fast, rate: 20/s, burst: 15}
  - {name: quota, quota: 20/87600h}
  - {name: places, concurrent: 20, hold: 87600h}
  - {name: plan, quota: 100000000000/87600h}
  - {name: jobs, concurrent: 1, hold: 87600h}
  - {name: spent, quota: 1/87600h}
`

// viaGo stands for the node that was asked, if the Go client has chosen it.
const viaGo = "the Go client"

// workload is a set of clients that ask the nodes in turn and keep every answer. One in four asks through the Go
// client, which knows the nodes that were there at the begin.
type workload struct {
	begin   time.Time
	limits  []load
	client  *client.Client
	nodes   atomic.Pointer[[]*harness.Node] // nodes that are asked
	slots   []atomic.Int64                  // how many checks each slot has made
	answers [][]Answer                      // of each client; read after end
	count   atomic.Int64                    // of all answers
	dark    atomic.Int64                    // when the failure policy answered last
	ledgers [20]ledger                      // of further clients; read after end
	stop    context.CancelFunc
	clients sync.WaitGroup
}

// startWorkload runs clients until end is called.
func startWorkload(t testing.TB, clients int, limits []load, nodes []*harness.Node) *workload {
	t.Helper()
	var addrs []string
	for _, n := range nodes {
		addrs = append(addrs, "passthrough:///"+n.GRPC)
	}
	c, err := client.New(client.Config{
		Addrs: addrs, Timeout: clientTimeout, OnFailure: client.Fail, Dial: []grpc.DialOption{grpc.WithContextDialer(harness.Dial)},
	})
	if err != nil {
		t.Fatal(err)
	}
	c.Start()
	ctx, cancel := context.WithCancel(context.Background())
	w := &workload{
		begin: time.Now(), stop: cancel, client: c, limits: limits,
		slots:   make([]atomic.Int64, len(limits)*min(clients, 10)),
		answers: make([][]Answer, clients),
	}
	w.ask(nodes)
	for i := range w.ledgers {
		w.clients.Go(func() { w.ledgers[i].keep(ctx, w, i) })
	}
	// One client alone asks 200 times a second, and 64 together 1600 times.
	pace := max(5*time.Millisecond, time.Duration(clients)*time.Second/1600)
	for client := range clients {
		w.clients.Go(func() {
			tick := time.NewTicker(pace)
			defer tick.Stop()
			for i := client * 7; ; i++ {
				select {
				case <-ctx.Done():
					return
				case <-tick.C:
					w.answers[client] = append(w.answers[client], w.one(i, client%4 == 3))
					w.count.Add(1)
				}
			}
		})
	}
	return w
}

// ask makes the clients ask these nodes from now on.
func (w *workload) ask(nodes []*harness.Node) { w.nodes.Store(&nodes) }

// now returns the time since the begin.
func (w *workload) now() time.Duration { return time.Since(w.begin) }

// lit reports whether no answer was degraded for longer than a check may wait.
func (w *workload) lit() bool { return w.now()-time.Duration(w.dark.Load()) > budget+time.Second/4 }

// one makes the i-th check of a client.
func (w *workload) one(i int, viaClient bool) Answer {
	nodes := *w.nodes.Load()
	n := nodes[i/len(w.slots)%len(nodes)]
	slot := i % len(w.slots)
	l := &w.limits[slot%len(w.limits)]
	a := Answer{
		Limit: &l.Limit, Cost: 1, Asked: n.ID, Start: w.now(),
		Key: fmt.Sprintf("%s-%d-%d", l.Name, slot, (w.slots[slot].Add(1)-1)/l.asks),
	}
	var period string
	if viaClient {
		a.Asked = viaGo
		got, err := w.client.Allow(context.Background(), l.Name, a.Key)
		a.Decided, a.Allowed, a.Degraded, a.Err, period = got.Node, got.Allowed, got.Degraded, err, got.Period
	} else {
		got, err := n.Check(context.Background(), harness.Check{Limit: l.Name, Key: a.Key})
		a.Decided, a.Allowed, a.Degraded, a.Err, period = got.Node, got.Allowed, got.Degraded, err, got.Period
	}
	a.Receipt = a.Degraded && period != "" // no failure policy names a period
	a.End = w.now()
	if a.refused() {
		w.slots[slot].Add(-1) // so that the buckets from before a stop of all nodes are asked again after it
	}
	if a.Degraded {
		w.dark.Store(int64(a.End))
	}
	return a
}

// end stops the clients and returns all answers.
func (w *workload) end() (all []Answer) {
	w.stop()
	w.clients.Wait()
	_ = w.client.Close(context.Background()) // its last answers have come
	for _, answers := range w.answers {
		all = append(all, answers...)
	}
	return all
}
