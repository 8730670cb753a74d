package admission

import (
	"context"
	"net"
	"net/netip"
	"sync/atomic"
	"testing"
	"time"

	"github.com/prometheus/client_golang/prometheus"

	"github.com/tokenring/tokenring/bucket"
	"github.com/tokenring/tokenring/node"
	"github.com/tokenring/tokenring/test/support/harness"
	"github.com/tokenring/tokenring/test/support/wait"
	"github.com/tokenring/tokenring/transport/envoy"
	"github.com/tokenring/tokenring/transport/envoy/rules"
	"github.com/tokenring/tokenring/transport/fairqueue"
	"github.com/tokenring/tokenring/transport/grpcapi"
	"github.com/tokenring/tokenring/transport/httpapi"
	"github.com/tokenring/tokenring/transport/identity"
	"github.com/tokenring/tokenring/transport/resp"
)

// A probe is a node that can be made to panic.
type probe struct {
	*node.Node
	panics atomic.Bool
}

func (p *probe) Take(_ context.Context, _ []bucket.Take, outs []bucket.Outcome) {
	if p.panics.Load() {
		panic("a bug")
	}
	for i := range outs {
		outs[i].Allowed = true
	}
}

// inProcess runs all front ends in this process.
func inProcess(t *testing.T, queue *fairqueue.Queue) (*probe, *session) {
	p, who := &probe{}, identity.New(identity.Config{TrustClientID: true})
	p.Node = node.New(node.Config{ID: "a", Boot: 1, Store: p})
	domain, err := rules.Parse("shop.yaml", []byte(rulesFile))
	if err != nil {
		t.Fatal(err)
	}
	set, err := rules.New([]*rules.Domain{domain}, false)
	if err != nil {
		t.Fatal(err)
	}
	service := envoy.New(envoy.Config{Limiter: p, Identity: who, Queue: queue})
	service.SetRules(set)
	guest := &grpcapi.Guest{Name: envoy.Name, Register: service.Register, Decode: envoy.Decode}
	n := &harness.Node{}
	for addr, server := range map[*string]interface {
		Start(net.Listener)
		Close(context.Context) error
	}{
		&n.HTTP: httpapi.New(httpapi.Config{Limiter: p, Identity: who, Queue: queue, Envoy: service}),
		&n.GRPC: grpcapi.New(grpcapi.Config{Limiter: p, Identity: who, Queue: queue, Guest: guest}),
		&n.RESP: resp.New(resp.Config{Limiter: p, Identity: who, Queue: queue}),
	} {
		l, err := net.Listen("tcp", "127.0.0.1:0")
		if err != nil {
			t.Fatal(err)
		}
		*addr = l.Addr().String()
		server.Start(l)
		t.Cleanup(func() { server.Close(context.Background()) })
	}
	return p, connect(t, trusted, n)
}

var oneToken = call{Limit: "default", Cost: new(int64(1))}

func TestPanicFailsOneRequest(t *testing.T) {
	p, s := inProcess(t, nil)
	s.mayFail = true
	for _, front := range frontEnds {
		for _, panics := range []bool{true, false} {
			p.panics.Store(panics)
			if allowed := front.check(s, oneToken).allowed; allowed == panics {
				t.Errorf("%s: allowed %t with panic %t", front.name, allowed, panics)
			}
		}
	}
}

func TestBatchesWaitInTheFairQueue(t *testing.T) {
	metrics := prometheus.NewRegistry()
	queue := fairqueue.New(fairqueue.Config{Room: 4, Longest: time.Hour, Metrics: metrics})
	_, s := inProcess(t, queue)
	waiting := func() bool {
		all, err := metrics.Gather()
		return err == nil && all[0].Metric[0].Gauge.GetValue() == 1
	}
	for _, front := range frontEnds {
		if front.name == "HTTP" || front.name == "gateway" {
			continue // they carry a single check
		}
		ctx, cancel := context.WithTimeout(t.Context(), harness.Slow)
		var turns [4]fairqueue.Turn
		for i := range turns {
			var err error
			if turns[i], err = queue.Wait(ctx, netip.Addr{}, 1); err != nil {
				t.Fatalf("the front end before %s has kept its turn", front.name)
			}
		}
		cancel()
		done := make(chan result, 1)
		go func() { done <- front.check(s, oneToken) }()
		wait.For(t, harness.Slow, front.name+" to wait", waiting)
		for i := range turns {
			turns[i].End()
		}
		if !(<-done).allowed {
			t.Errorf("%s was not decided after its wait", front.name)
		}
	}
}
