// Package admission is the one path from a front end to the node. HTTP, gRPC, RESP and Envoy's service collect
// evidence about the sender, decode and encode. A Gate has all rules in between:
//
//	evidence ─ Admit ─> client ─ Wait ─> decode ─ Decide ─> encode      all under Recover
//	           identity          fair queue       permission, timeout
//
// Three differences between callers are intended:
//
//   - A gateway forwards the Authorization header of its client, so it cannot present a token: see AdmitGateway.
//     Only a gateway's headers name keys and plans: see AppendForGateway.
//   - Envoy is also trusted by its network (AdmitEnvoy), and its deadline shortens the wait for owners (ForEnvoy).
//   - A lease is its own credential, so gateways can release one without a token: see Lease.
package admission

import (
	"cmp"
	"context"
	"log/slog"
	"net/netip"
	"runtime/debug"
	"time"

	"github.com/prometheus/client_golang/prometheus"

	"github.com/tokenring/tokenring/bucket"
	"github.com/tokenring/tokenring/node"
	"github.com/tokenring/tokenring/transport/fairqueue"
	"github.com/tokenring/tokenring/transport/identity"
	"github.com/tokenring/tokenring/transport/internal/refused"
	"github.com/tokenring/tokenring/transport/internal/tracing"
	"github.com/tokenring/tokenring/transport/request"
)

// Config has the parts that all front ends of a node share.
type Config struct {
	Limiter  request.Limiter
	Leases   request.Leaser // nil if leases are not supported
	Identity *identity.Resolver
	Queue    *fairqueue.Queue // nil disables queueing
	Logger   *slog.Logger     // nil logs nothing
	Tracer   *tracing.Tracer  // nil if tracing is off
	Refusals *refused.Monitor // if nil, refusals are only logged

	// Identify returns the header that identifies the clients of a limit, or "". Only gateways need it.
	Identify func(limit string) string
	// MissingHeader is called for each request of a gateway that lacks that header. It may be nil.
	MissingHeader func(limit, header string)
	// PlanFrom returns the header in which a gateway names the plan for a limit, or "". It may be nil.
	PlanFrom func(limit string) string
	// IsGateway says that the front end is the gateway itself, so the headers that identify clients count from any peer.
	// Addresses and plans still count only from trusted proxies.
	IsGateway bool
}

// A Gate admits the requests of one front end. It is safe for concurrent use.
type Gate struct {
	config Config
	quiet  *identity.Resolver // Identity without its logging and counting callbacks
	naming *identity.Resolver // says from which peers the headers that identify clients count
}

var everywhere = []netip.Prefix{netip.MustParsePrefix("0.0.0.0/0"), netip.MustParsePrefix("::/0")}

// New returns a gate.
func New(c Config) *Gate {
	c.Logger = cmp.Or(c.Logger, slog.New(slog.DiscardHandler))
	if c.Refusals == nil {
		c.Refusals = refused.New(prometheus.NewRegistry(), c.Logger)
	}
	g := &Gate{config: c, naming: c.Identity}
	if c.IsGateway {
		g.naming = identity.New(identity.Config{TrustedProxies: everywhere})
	}
	if c.Identity != nil {
		g.quiet = c.Identity.Quiet()
	}
	return g
}

// InProcess is the client of a call that does not come over a connection.
var InProcess = identity.Client{Trusted: true}

// Admit identifies the sender of a request from its address and credentials. It fails if the sender may not send checks.
func (g *Gate) Admit(e identity.Evidence) (identity.Client, error) { return g.config.Identity.Admit(e) }

// Trusts reports whether Admit would return a trusted caller, but logs and counts nothing. Tracing uses it to decide
// whether to continue the caller's trace.
func (g *Gate) Trusts(e identity.Evidence) bool {
	client, err := g.quiet.Admit(e)
	return err == nil && client.Trusted
}

// Wait blocks until the queue that shares the node fairly among peers admits a request of size bytes. The caller must end
// the returned Turn.
func (g *Gate) Wait(ctx context.Context, peer netip.Addr, size int) (fairqueue.Turn, error) {
	return g.config.Queue.Wait(ctx, peer, size)
}

// Decide sets answers[i] to the response to checks[i]. waited is the time that they spent in the queue. If the
// client lacks the permission for one check, none is applied. Front ends that report errors per check call
// request.Permit earlier.
func (g *Gate) Decide(ctx context.Context, client identity.Client, waited time.Duration, checks []node.Check, answers []node.Answer) {
	for i := range checks {
		c := &checks[i] // the permission to choose a key or plan is not checked here: gateways set those for untrusted clients
		if err := request.Permit(client, request.Use{Op: c.Op(), Inline: c.Inline, AnchorDay: c.AnchorDay != 0}); err != nil {
			for j := range answers {
				answers[j] = node.Answer{Err: err}
			}
			g.config.Tracer.Span(ctx).Decided(checks, answers)
			return
		}
	}
	g.config.Limiter.Check(ctx, waited, checks, answers)
	g.config.Tracer.Span(ctx).Decided(checks, answers)
}

// Lease releases or renews a lease (a slot of a concurrency limit). Knowing the lease is proof enough, so Admit is not needed.
func (g *Gate) Lease(ctx context.Context, op bucket.Op, lease string) error {
	err := g.lease(ctx, op, lease)
	g.config.Tracer.Span(ctx).Lease(op, err)
	return err
}

func (g *Gate) lease(ctx context.Context, op bucket.Op, lease string) error {
	switch {
	case g.config.Leases == nil || op.Needs() != bucket.LeaseHolder:
		return node.ErrNoLease
	case op == bucket.OpRenew:
		return g.config.Leases.Renew(ctx, lease)
	}
	return g.config.Leases.Release(ctx, lease)
}

// Hold returns the time after which the first slot of a check expires unless it is renewed, or 0 if the check has no slot.
func Hold(answers []node.Answer) (shortest time.Duration) {
	for i := range answers {
		if a := &answers[i]; a.Lease != "" && (shortest == 0 || a.FillTime < shortest) {
			shortest = a.FillTime
		}
	}
	return shortest
}

// Recover is deferred by each goroutine that serves a request. A panic is logged and fails only that request: a
// process that exits loses buckets, and the same request could end the next node. fail encodes the response.
func (g *Gate) Recover(fail func(*request.Error)) {
	if v := recover(); v != nil {
		g.config.Logger.Error("a request panicked", "panic", v, "stack", string(debug.Stack()))
		fail(&request.Error{Code: request.Internal, Message: "internal error: see the log of the node"})
	}
}
