package test

import (
	"context"
	"encoding/json"
	"fmt"
	"slices"
	"sync"
	"testing"
	"time"

	"github.com/tokenring/tokenring/test/harness"
	"github.com/tokenring/tokenring/test/long"
	"github.com/tokenring/tokenring/test/speed"
	"github.com/tokenring/tokenring/test/wait"
	"github.com/tokenring/tokenring/transport/loadgen"
)

// 400 callers send batches of the largest size. Each check gets an answer: a decision in time, or a degraded
// answer, which is marked and counted. Checks of another client are still decided meanwhile. The goroutines
// of the node that serve the callers end with them.
func TestOverload(t *testing.T) {
	long.Only(t)
	const callers = 400
	c := harness.Start(t, harness.Config{Nodes: 2, Hasty: true})
	n := c.Nodes()[0]
	conns, err := loadgen.Dial([]string{n.GRPC}, callers)
	if err != nil {
		t.Fatal(err)
	}
	defer func() {
		for _, conn := range conns {
			conn.Close()
		}
	}()
	goroutines := n.Metric("go_goroutines")
	ctx, cancel := context.WithCancel(t.Context())
	defer cancel()
	var others experience
	var asking sync.WaitGroup
	asking.Go(func() { others.ask(ctx, t, n) })
	r, err := loadgen.Run(t.Context(), loadgen.Config{
		Callers: callers, Batch: 1000, Warmup: 2 * time.Second, Duration: 4 * time.Second,
		Keys: loadgen.NewKeys("k", 100_000, loadgen.Uniform), Open: loadgen.GRPC(conns, ""),
	})
	cancel()
	asking.Wait()
	if err != nil || r.Errors > 0 {
		t.Fatalf("%d errors, the first %v, %v", r.Errors, r.Err, err)
	}
	memory := n.Metric("process_resident_memory_bytes") / 1e6
	counted, overloaded := n.LookupMetric(`tokenring_degraded_total{limit="default",policy="allow"}`)
	t.Logf("%d checks answered, %d of them degraded; a batch takes p50 %v, p99 %v; the node has %.0f MB",
		r.Allowed+r.Denied, r.Degraded, r.Latency(50), r.Latency(99), memory)
	t.Logf("another client: %d checks, %d of them degraded; p50 %v, p99 %v",
		len(others.took), others.degraded, quantile(others.took, 0.5), quantile(others.took, 0.99))
	if !overloaded { // a fast machine may only be overloaded while it warms up
		speed.Errorf(t, "the load did not overload the node")
	}
	if counted < float64(r.Degraded) {
		t.Errorf("%d answers were degraded and %v counted", r.Degraded, counted)
	}
	if 5*others.degraded > len(others.took) || quantile(others.took, 0.5) > r.Latency(50)/4 {
		speed.Errorf(t, "another client gets no decisions, or waits as long as the callers, which is %v", r.Latency(50))
	}
	if memory > 700 {
		t.Errorf("the node has %.0f MB, want at most 700", memory)
	}
	wait.For(t, harness.Slow, "the goroutines of the load to end", func() bool { return n.Metric("go_goroutines") < goroutines+400 })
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
