package admission

import (
	"cmp"
	"context"
	"math"
	"net/netip"
	"testing"
	"time"

	"github.com/tokenring/tokenring/bucket"
	"github.com/tokenring/tokenring/node"
	"github.com/tokenring/tokenring/ring"
	"github.com/tokenring/tokenring/transport/fairqueue"
	"github.com/tokenring/tokenring/transport/identity"
	"github.com/tokenring/tokenring/transport/request"
)

func newGate() *Gate {
	n := node.New(node.Config{ID: "a", Boot: 1, Store: node.Memory(bucket.New(bucket.Config{Shards: ring.Partitions}))})
	return New(Config{Limiter: n, Identity: identity.New(identity.Config{}), Queue: fairqueue.ForBatches(nil)})
}

// A front end that forgets request.Permit cannot refund for an untrusted client.
func TestDecideEnforcesPermissions(t *testing.T) {
	for _, c := range []node.Check{{Cost: -1}, {Cost: bucket.Reset}, {Cost: 1, Inline: true}} {
		for _, trusted := range []bool{false, true} {
			answers := make([]node.Answer, 1)
			newGate().Decide(t.Context(), identity.Client{Trusted: trusted}, 0, []node.Check{c}, answers)
			if (answers[0].Err == nil) != trusted {
				t.Errorf("%+v with trust %t: %v", c, trusted, answers[0].Err)
			}
		}
	}
}

func TestDecideRefusesAnUntrustedBillingDay(t *testing.T) {
	answers := make([]node.Answer, 1)
	newGate().Decide(t.Context(), identity.Client{}, 0, []node.Check{{Cost: 1, AnchorDay: 17}}, answers)
	if err := answers[0].Err; err == nil || request.AsError(err).Code != request.PermissionDenied {
		t.Errorf("error %v, expected a denied permission", err)
	}
}

// recorder is a limiter that keeps the last timeout.
type recorder struct{ budget time.Duration }

func (r *recorder) CheckWithin(_ context.Context, budget time.Duration, _ []node.Check, _ []node.Answer) {
	r.budget = budget
}

func TestOverdueEnvoyCallsWaitForNoOwner(t *testing.T) {
	for waited, want := range map[time.Duration]time.Duration{0: math.MaxInt64, time.Second: 0} {
		r := &recorder{-1}
		if ForEnvoy(r).Check(t.Context(), waited, nil, nil); r.budget != want {
			t.Errorf("after %v in the queue the timeout is %v, want %v", waited, r.budget, want)
		}
	}
}

func TestCertificateAdmitsEnvoy(t *testing.T) {
	tokens, err := identity.ParseTokens([]byte("anonymous: false\ntokens: []"))
	if err != nil {
		t.Fatal(err)
	}
	g := New(Config{Identity: identity.New(identity.Config{Tokens: tokens})})
	for _, certified := range []bool{false, true} {
		if _, err := g.AdmitEnvoy(&EnvoyCallers{}, identity.Evidence{Peer: netip.IPv6Loopback(), Certified: certified}); (err == nil) != certified {
			t.Errorf("with certificate %t: %v", certified, err)
		}
	}
}

func TestAdmissionAllocatesNothing(t *testing.T) {
	g, callers, ctx := newGate(), &EnvoyCallers{}, t.Context()
	g.config.Limiter = ForEnvoy(&recorder{})
	e, checks, answers := identity.Evidence{Peer: netip.IPv6Loopback()}, []node.Check{{Cost: 1}}, make([]node.Answer, 1)
	if n := testing.AllocsPerRun(100, func() {
		defer g.Recover(func(e *request.Error) { t.Error(e) })
		client, refused := g.Admit(e)
		_, refusedEnvoy := g.AdmitEnvoy(callers, e)
		turn, late := g.Wait(ctx, e.Peer, 100)
		defer turn.End()
		if err := cmp.Or(refused, refusedEnvoy, late); err != nil {
			t.Error(err)
		}
		g.Decide(ctx, client, turn.Waited, checks, answers)
	}); n != 0 {
		t.Errorf("%v allocations per check, want 0", n)
	}
}
