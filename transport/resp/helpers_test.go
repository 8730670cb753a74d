package resp

import (
	"context"
	"net"
	"testing"
	"testing/synctest"

	"github.com/tokenring/tokenring/bucket"
	"github.com/tokenring/tokenring/node"
	"github.com/tokenring/tokenring/node/limits"
	"github.com/tokenring/tokenring/ring"
	"github.com/tokenring/tokenring/test/support/redistest"
	"github.com/tokenring/tokenring/transport/identity"
)

const trusted, stranger = "10.0.0.7", "192.0.2.7"

// A rig is a server with a real node, whose clients connect in memory. It is also the store of the node.
type rig struct {
	*Server
	t       *testing.T
	buckets node.Store
	batches []int // size of each call of the store
	down    bool  // the store fails
}

// simulate runs a test in simulated time, which begins at midnight and stands still while commands are answered.
func simulate(t *testing.T, tokens *identity.Tokens, test func(*testing.T, *rig)) {
	synctest.Test(t, func(t *testing.T) {
		set, err := limits.Parse([]byte(`limits: [{name: api, rate: 1/s, burst: 3}, {name: daily, quota: 2/day},
  {name: reports, concurrent: 1}, {name: free, unlimited: true}, {name: once, rate: 0, burst: 1},
  {name: vendor, rate: 4/s, burst: 1, max_wait: 1s, plans: {pro: {rate: 10/s, burst: 1}}},
  {name: hits, window: 2/1m}, {name: login, window: 2/1m, lockout: 5m}, {name: pin, rate: 1/s, burst: 1, max_wait: 1s, lockout: 5m},
  {name: saas, quota: 2/month, anchor_day: 1, plans: {pro: {quota: 5/month}, withlease: {unlimited: true}}}]`), limits.Allow)
		if err != nil {
			t.Fatal(err)
		}
		callers, err := identity.ParsePrefixes(trusted)
		if err != nil {
			t.Fatal(err)
		}
		r := &rig{t: t, buckets: node.Memory(bucket.New(bucket.Config{Shards: ring.Partitions}))}
		n := node.New(node.Config{ID: "b", Boot: 1, Store: r, Limits: set})
		r.Server = New(Config{
			ID: "b", Limiter: n, Leases: n, Identity: identity.New(identity.Config{TrustedCallers: callers, Tokens: tokens}),
			Others: func() []Node { return []Node{{"c", "127.0.0.1", 6389}, {"a", "10.0.0.1", 6379}} },
		})
		t.Cleanup(func() {
			if err := r.Close(context.Background()); err != nil {
				t.Error(err)
			}
		})
		test(t, r)
	})
}

func (r *rig) Take(ctx context.Context, takes []bucket.Take, outs []bucket.Outcome) {
	r.batches = append(r.batches, len(takes))
	r.buckets.Take(ctx, takes, outs)
	if r.down {
		for i := range outs {
			outs[i] = bucket.Outcome{Err: node.ErrLate}
		}
	}
}

func (r *rig) dial(from string) *redistest.Wire {
	client, server := net.Pipe()
	r.running.Go(func() { r.serve(addressed{server, from}, 1) })
	return redistest.NewWire(r.t, client)
}

type addressed struct {
	net.Conn
	from string
}

func (a addressed) RemoteAddr() net.Addr { return &net.TCPAddr{IP: net.ParseIP(a.from)} }
func (addressed) LocalAddr() net.Addr    { return &net.TCPAddr{IP: net.ParseIP("10.0.0.2"), Port: 6379} }
