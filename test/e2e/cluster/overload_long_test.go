//go:build long

package cluster

import (
	"context"
	"encoding/json"
	"fmt"
	"slices"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	tokenringv1 "github.com/tokenring/tokenring/proto/tokenring/v1"
	"github.com/tokenring/tokenring/test/internal/fixture"
	"github.com/tokenring/tokenring/test/support/harness"
	"github.com/tokenring/tokenring/test/support/wait"
	"github.com/tokenring/tokenring/transport/loadgen"
)

// Callers send batches of the largest size, and become more until the node is overloaded. Each check gets an answer: a
// decision, or a degraded answer, which is marked and counted. Checks of another client are still decided meanwhile, and do
// not wait behind the batches. The goroutines of the node that serve the callers end with them.
func TestOverload(t *testing.T) {
	// With this timeout, only a second in the queue degrades an answer. One core needs fewer callers for that.
	c := harness.New(t, harness.Config{Nodes: 2, Flags: []string{"--forward-timeout", "20s"}})
	for _, n := range c.Nodes() {
		n.Env = []string{"GOMAXPROCS=1"}
		n.Start()
	}
	c.WaitSettled(true)
	n := c.Nodes()[0]
	goroutines := n.Metric("go_goroutines")
	f := startBatchFlood(t, n, func(f *batchFlood) bool { return f.degraded.Load() > 0 })
	wait.For(t, 2*harness.Slow, "an overload", func() bool { return f.degraded.Load() > 0 })

	// The other client asks for as long as the callers need for two batches each.
	ctx, cancel := context.WithCancel(t.Context())
	defer cancel()
	var others experience
	var asking sync.WaitGroup
	asking.Go(func() { others.ask(ctx, t, n) })
	from, begin := f.batches.Load(), time.Now()
	wait.For(t, 2*harness.Slow, "more batches", func() bool { return f.batches.Load() >= from+2*f.callers.Load() })
	batch := time.Since(begin) / 2
	cancel()
	asking.Wait()
	f.end()

	t.Logf("%d callers sent %d batches, and %d checks were degraded; a batch takes %v",
		f.callers.Load(), f.batches.Load(), f.degraded.Load(), batch)
	t.Logf("another client: %d checks, %d of them degraded; p50 %v, p99 %v",
		len(others.took), others.degraded, fixture.Quantile(others.took, 0.5), fixture.Quantile(others.took, 0.99))
	if counted := n.Metric(`tokenring_degraded_total{limit="default",policy="allow"}`); counted != float64(f.degraded.Load()) {
		t.Errorf("%d answers were degraded and %v counted", f.degraded.Load(), counted)
	}
	if others.degraded > 0 || fixture.Quantile(others.took, 0.5) > batch/4 {
		t.Error("another client gets no decisions, or waits behind the batches")
	}
	wait.For(t, harness.Slow, "the goroutines of the load to end", func() bool { return n.Metric("go_goroutines") < goroutines+400 })
}

// Batches that wait for their turn are not decoded yet, so 400 callers need little memory. This holds for the default
// timeout: with a longer one, decoded batches pile up while they wait for a slow owner.
func TestMemoryOfWaitingBatches(t *testing.T) {
	const callers = 400
	n := harness.Start(t, harness.Config{Nodes: 2, Hasty: true}).Nodes()[0]
	f := startBatchFlood(t, n, func(f *batchFlood) bool { return f.callers.Load() >= callers })
	wait.For(t, 2*harness.Slow, "all callers to send batches", func() bool { return f.batches.Load() >= 5*callers })
	memory := n.Metric("process_resident_memory_bytes") / 1e6
	f.end()
	if t.Logf("the node has %.0f MB", memory); memory > 700 {
		t.Error("want at most 700 MB")
	}
}

// A batchFlood adds a caller for every second batch that is answered, until it has enough. So it can overload a machine of
// any speed, and by a similar factor.
type batchFlood struct {
	callers, batches, degraded atomic.Int64
	end                        func() // waits for the callers
}

func startBatchFlood(t *testing.T, n *harness.Node, enough func(*batchFlood) bool) *batchFlood {
	const mostCallers = 6400
	const callTimeout = 5 * time.Second // after which a node ends any call; whether the queue takes so long depends on the machine
	conns, err := loadgen.Dial([]string{n.GRPC}, mostCallers)
	if err != nil {
		t.Fatal(err)
	}
	var batch tokenringv1.CheckBatchRequest
	for i := range 1000 {
		batch.Checks = append(batch.Checks, toProto(harness.Check{Key: fmt.Sprint("k", i)}))
	}
	var stopped atomic.Bool
	var calling sync.WaitGroup
	f := &batchFlood{end: sync.OnceFunc(func() {
		stopped.Store(true)
		calling.Wait()
		for _, conn := range conns {
			conn.Close()
		}
	})}
	t.Cleanup(f.end)
	var call func()
	call = func() {
		client := tokenringv1.NewRateLimitServiceClient(conns[f.callers.Add(1)/50%int64(len(conns))])
		for !stopped.Load() {
			sent := time.Now()
			resp, err := client.CheckBatch(t.Context(), &batch)
			if status.Code(err) == codes.DeadlineExceeded && time.Since(sent) >= callTimeout {
				continue
			}
			if err != nil || len(resp.Results) != len(batch.Checks) {
				t.Errorf("a batch got %d answers, %v", len(resp.GetResults()), err)
				return
			}
			for _, r := range resp.Results {
				if r.Degraded {
					f.degraded.Add(1)
				}
			}
			if f.batches.Add(1)%2 == 0 && !enough(f) && f.callers.Load() < mostCallers {
				calling.Go(call)
			}
		}
	}
	calling.Go(call)
	return f
}

// An experience is what another client sees that asks now and then.
type experience struct {
	took     []time.Duration // sorted
	degraded int
}

func (o *experience) ask(ctx context.Context, t *testing.T, n *harness.Node) {
	client := neighbour(t)
	tick := time.NewTicker(5 * time.Millisecond)
	defer tick.Stop()
	for i := 0; ctx.Err() == nil; i++ {
		begin := time.Now()
		resp, err := client.Get(fmt.Sprintf("http://%s/v1/check?key=neighbour%d", n.HTTP, i))
		if err != nil {
			t.Error(err)
			return
		}
		var a harness.Answer
		err = json.NewDecoder(resp.Body).Decode(&a)
		resp.Body.Close()
		if err != nil {
			t.Error(err)
			return
		}
		o.took = append(o.took, time.Since(begin))
		if a.Degraded {
			o.degraded++
		}
		select {
		case <-tick.C:
		case <-ctx.Done():
		}
	}
	slices.Sort(o.took)
}
