package client_test

import (
	"cmp"
	"context"
	"fmt"
	"log/slog"
	"slices"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"google.golang.org/grpc"

	"github.com/tokenring/tokenring/node"
	"github.com/tokenring/tokenring/node/limits"
	"github.com/tokenring/tokenring/ring"
	"github.com/tokenring/tokenring/test/support/memnet"
	"github.com/tokenring/tokenring/transport/client"
	"github.com/tokenring/tokenring/transport/grpcapi"
)

// A member is one of three gRPC ports before a single node. It names the owner that a cluster would have for each bucket, and
// counts the checks that it would have to forward. That allows a test on the virtual clock, on which no route seems slow.
type member struct {
	*node.Node
	id       string
	forwards *atomic.Int64
}

func (m member) Check(ctx context.Context, waited time.Duration, checks []node.Check, answers []node.Answer) {
	m.Node.Check(ctx, waited, checks, answers)
	for i := range answers {
		a := &answers[i]
		a.Node = fmt.Sprint(ring.Partition(cmp.Or(m.ColocateWith(a.Limit), a.Limit), a.Key) % 3)
		if a.Node != m.id && !checks[i].Joint {
			m.forwards.Add(1)
		}
	}
}

func TestColocatedChecksGoToTheOwner(t *testing.T) {
	const file = "limits: [{name: tokens, rate: 1000/h}, {name: other, rate: 1000/h}, {name: requests, rate: 500/h%s}]"
	synctest.Test(t, func(t *testing.T) {
		n, _ := vendorNode(t)
		network, forwards := new(memnet.Network), new(atomic.Int64)
		config := client.Config{Dial: []grpc.DialOption{network.Dialer()}, OnFailure: client.Fail, Logger: slog.New(slog.DiscardHandler)}
		for i := range 3 {
			id, ln := fmt.Sprint(i), network.Listen(1+i)
			port := grpcapi.New(grpcapi.Config{Node: id, Limiter: member{n, id, forwards}, Identity: trustLoopback})
			port.Start(ln)
			defer port.Close(context.Background())
			config.Addrs = append(config.Addrs, ln.Addr().String())
		}
		c, err := client.New(config)
		must(t, err)
		c.Start()
		defer c.Close(context.Background())
		synctest.Wait()

		const keys = 120
		forwardsOf := func(batch int, check client.Check) int64 {
			for first := 0; first < keys; first += batch {
				checks := slices.Repeat([]client.Check{check}, batch)
				for i := range checks {
					checks[i].Key = fmt.Sprint("key", first+i)
				}
				_, err := c.CheckAll(t.Context(), checks)
				must(t, err)
			}
			return forwards.Swap(0)
		}
		for _, with := range []string{"tokens", "other", ""} { // each is an edit
			field, shapes := "", []client.Check{{Limit: "requests"}}
			if with != "" {
				field = ", colocate_with: " + with
				shapes = append(shapes, client.Check{Limit: with},
					client.Check{Limits: []string{"requests", with}}, client.Check{Limits: []string{with, "requests"}},
					client.Check{Limits: []string{"requests", with}, Costs: []int64{1, 1001}}) // the second limit decides
			}
			set, err := limits.Parse(fmt.Appendf(nil, file, field), limits.Allow)
			must(t, err)
			n.SetLimits(set)
			if got := forwardsOf(1, shapes[0]); got < keys/3 {
				t.Errorf("with %q: only %d forwards for unknown owners", with, got)
			}
			forwardsOf(1, shapes[0]) // for the keys whose owner had not named itself yet
			for _, shape := range shapes {
				// One call in 64 goes to any node, to compare their speed. A batch has three such calls.
				if single, batched := forwardsOf(1, shape), forwardsOf(4, shape); single > 2 || batched > 8 {
					t.Errorf("with %q, %+v: %d of %d checks were forwarded, and %d in batches", with, shape, single, keys, batched)
				}
			}
		}
	})
}
