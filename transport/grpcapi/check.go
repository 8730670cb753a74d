package grpcapi

import (
	"context"
	"slices"
	"sync"
	"time"

	"google.golang.org/grpc/peer"

	"github.com/tokenring/tokenring/node"
	tokenringv1 "github.com/tokenring/tokenring/proto/tokenring/v1"
	"github.com/tokenring/tokenring/transport/identity"
	"github.com/tokenring/tokenring/transport/internal/admission"
	"github.com/tokenring/tokenring/transport/request"
)

// check answers a call of Check.
func (s *Server) check(
	ctx context.Context, waited time.Duration, m *tokenringv1.CheckRequest,
) (*tokenringv1.CheckResponse, error) {
	client, err := s.client(ctx)
	if err != nil {
		return nil, err
	}
	res := s.decide(ctx, waited, client, []*tokenringv1.CheckRequest{m})[0]
	if e := res.GetError(); e != nil {
		return nil, admission.Status(&request.Error{Code: request.Code(e.GetCode()), Message: e.GetMessage()})
	}
	return res, nil
}

// checkBatch answers a call of CheckBatch.
func (s *Server) checkBatch(ctx context.Context, waited time.Duration, m *batchRequest) (*batchResponse, error) {
	client, err := s.client(ctx)
	if err != nil {
		return nil, err
	}
	res := &batchResponse{memory: m.memory}
	res.Results = s.decideInto(ctx, waited, client, m.GetChecks(), m.memory.responses)
	shrink(&res.CheckBatchResponse)
	return res, nil
}

// clientKey is the key under which greet stores the client in the context of a call.
type clientKey struct{}

// client identifies the caller, or returns an error if it may not use the API at all.
func (s *Server) client(ctx context.Context) (identity.Client, error) {
	if known, ok := ctx.Value(clientKey{}).(identity.Client); ok {
		return known, nil
	}
	client, err := s.gate.Admit(s.gate.EvidenceOf(ctx))
	if err != nil {
		s.refused(ctx, err)
		return client, admission.Status(err)
	}
	return client, nil
}

// peerOf returns the addresses and the TLS state of a call's connection.
func peerOf(ctx context.Context) peer.Peer {
	if p, ok := peer.FromContext(ctx); ok {
		return *p
	}
	return peer.Peer{}
}

// Decide decides checks of this process itself, which may name any key.
func (s *Server) Decide(ctx context.Context, checks []*tokenringv1.CheckRequest) []*tokenringv1.CheckResponse {
	ctx, span := s.tracer.StartLocal(ctx, "tokenring.Check")
	defer span.End()
	return s.decide(ctx, 0, admission.InProcess, checks)
}

// decide decides checks together and returns an answer or an error for each, in order.
func (s *Server) decide(
	ctx context.Context, waited time.Duration, client identity.Client, checks []*tokenringv1.CheckRequest,
) []*tokenringv1.CheckResponse {
	return s.decideInto(ctx, waited, client, checks, make([]tokenringv1.CheckResponse, len(checks)))
}

// decideInto is like decide, but writes the responses into messages, which must have one empty element per check.
func (s *Server) decideInto(
	ctx context.Context, waited time.Duration, client identity.Client, checks []*tokenringv1.CheckRequest, messages []tokenringv1.CheckResponse,
) (results []*tokenringv1.CheckResponse) {
	results = make([]*tokenringv1.CheckResponse, len(checks))
	defer s.gate.Recover(func(e *request.Error) { // for a stream, this runs on a worker goroutine with no other panic handler
		s.tracer.Span(ctx).Fail(e)
		for i, m := range checks {
			results[i] = &tokenringv1.CheckResponse{Id: m.GetId(), Error: errorOf(e)}
		}
	})
	a := askeds.Get().(*asked)
	defer a.drop()
	recorded := 0 // refused checks that were reported to the refusal monitor, at most admission.MaxRecorded
	for i, m := range checks {
		results[i] = &messages[i]
		results[i].Id, results[i].DryRun = m.GetId(), m.GetDryRun()
		var r request.Request
		err := readRequest(&r, m)
		if err == nil {
			a.checks, err = r.AppendItemized(a.checks, client)
		}
		if err != nil {
			results[i].Error = errorOf(err)
			s.refused(ctx, err)
			if recorded < admission.MaxRecorded && s.gate.Refused("gRPC", s.gate.EvidenceOf(ctx), &r, err) {
				recorded++
			}
			s.tracer.Span(ctx).Rejected(err)
			continue
		}
		a.places = append(a.places, i)
	}
	if len(a.checks) == 0 {
		return results
	}
	a.answers = slices.Grow(a.answers, len(a.checks))[:len(a.checks)]
	s.gate.Decide(ctx, client, waited, a.checks, a.answers)
	next := 0
	for _, i := range a.places {
		res, parts := request.FirstResponse(a.checks[next:], a.answers[next:])
		next += parts
		s.fill(results[i], res.Answer)
		if res.Err == nil && res.Results != nil {
			results[i].Results = s.resultsOf(res.Results)
		}
	}
	return results
}

// An asked holds pooled buffers for the checks and answers of one call to the limiter.
type asked struct {
	checks  []node.Check
	answers []node.Answer
	places  []int // positions of the valid requests in the message
}

var askeds = sync.Pool{New: func() any { return new(asked) }}

// drop clears a and gives it back to the pool.
func (a *asked) drop() {
	clear(a.checks)
	clear(a.answers)
	a.checks = a.checks[:0]
	a.answers = a.answers[:0]
	a.places = a.places[:0]
	askeds.Put(a)
}

// readRequest fills r in place, since a batch would spend much time on copies.
func readRequest(r *request.Request, m *tokenringv1.CheckRequest) error {
	r.Limit = m.Limit
	r.Key = m.Key
	r.Cost = m.Cost
	r.Charge = m.Charge
	r.Period = m.Period
	r.MaxWaitMS = &m.MaxWaitMs
	r.PauseMS = m.PauseMs
	r.DryRun = m.DryRun
	r.Plan = m.Plan
	r.AnchorDay = m.AnchorDay
	r.Rate = given(&m.Rate)
	r.Burst = m.Burst
	r.Quota = given(&m.Quota)
	r.Timezone = given(&m.Timezone)
	r.Concurrent = m.Concurrent
	r.Hold = given(&m.Hold)
	r.Window = given(&m.Window)
	r.Limits = m.Limits
	r.Keys = m.Keys
	r.Costs = m.Costs
	if len(m.Costs) > 0 && m.GetCost() == 0 {
		r.Cost = nil // clients send a cost of 0 only so that an older node, which ignores Costs, takes nothing
	}
	return useDryRunCost(r, m)
}

// useDryRunCost takes the cost of a dry run from dry_run_cost. Clients send a cost of 0, so that an older node, which
// ignores dry_run, only peeks.
func useDryRunCost(r *request.Request, m *tokenringv1.CheckRequest) error {
	switch {
	case m.GetDryRunCost() == 0:
	case !m.GetDryRun() || m.GetCost() != 0:
		return request.Invalid("dry_run_cost: replaces the cost of a dry run: expected dry_run and a cost of 0")
	default:
		r.Cost = &m.DryRunCost
	}
	return nil
}

// given returns nil for an empty string, which proto3 does not distinguish from an absent field.
func given(s *string) *string {
	if *s == "" {
		return nil
	}
	return s
}

func (s *Server) fill(m *tokenringv1.CheckResponse, a *node.Answer) {
	if a.Err != nil {
		m.Error = errorOf(a.Err)
		return
	}
	f := request.NewFigures(a)
	m.Allowed = a.Allowed
	m.Limit = a.Limit
	m.Key = a.Key
	m.Burst = f.Burst
	m.Remaining = f.Remaining
	m.RetryAfterMs = request.InUnits(f.RetryAfter, time.Millisecond)
	m.ResetAfterMs = request.InUnits(f.ResetAfter, time.Millisecond)
	m.FillTimeMs = request.InUnits(a.FillTime, time.Millisecond)
	m.WaitMs = request.InUnits(a.Wait, time.Millisecond)
	m.Locked, m.HasLockout = a.LockedFor > 0 && !a.Paused, a.HasLockout
	m.CanPause = a.CanPause
	if a.Paused {
		m.PausedForMs = request.InUnits(a.LockedFor, time.Millisecond)
	}
	if a.Colocated && s.colocator != nil {
		m.ColocateWith = s.colocator.ColocateWith(a.Limit)
	}
	m.Degraded = a.Degraded
	m.ShadowDenied = a.ShadowDenied
	m.Shadow = a.Shadow
	m.Banned = a.BannedFor != 0
	m.Node = a.Node
	m.Lease = a.Lease
	m.Plan = a.Plan
	m.Used, m.Period = a.Used, a.Period.String()
	m.Kind = tokenringv1.Kind(a.Kind) // both enums have the same values
}

func (s *Server) resultsOf(answers []node.Answer) []*tokenringv1.CheckResponse {
	messages, results := make([]tokenringv1.CheckResponse, len(answers)), make([]*tokenringv1.CheckResponse, len(answers))
	for i := range answers {
		results[i] = &messages[i]
		s.fill(results[i], &answers[i])
	}
	return results
}

func errorOf(err error) *tokenringv1.Error {
	e := request.AsError(err)
	return &tokenringv1.Error{Code: string(e.Code), Message: e.Message}
}
