package grpcapi

import (
	"context"
	"testing"
	"time"

	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"github.com/tokenring/tokenring/node"
	tokenringv1 "github.com/tokenring/tokenring/proto/tokenring/v1"
	"github.com/tokenring/tokenring/transport/identity"
	"github.com/tokenring/tokenring/transport/request"
)

// In vendorLimits, tokens can be paused, requests is colocated with it, and login is locked out.
type vendorLimits struct{}

func (vendorLimits) Check(_ context.Context, _ time.Duration, checks []node.Check, answers []node.Answer) {
	for i, c := range checks {
		a := node.Answer{Limit: c.Limit, CanPause: c.Limit == "tokens", Colocated: c.Limit == "requests"}
		a.Used = c.Cost
		switch {
		case a.CanPause && c.Pause > 0:
			a.LockedFor, a.Paused = c.Pause-1, true
		case c.Limit == "login":
			a.LockedFor = time.Minute
		}
		answers[i] = a
	}
}

func (vendorLimits) ColocateWith(string) string { return "tokens" }

func TestPauseFields(t *testing.T) {
	_, conn := startWith(t, Config{Limiter: vendorLimits{}})
	calls := tokenringv1.NewRateLimitServiceClient(conn)
	for _, test := range []struct {
		request          *tokenringv1.CheckRequest
		cost, paused     int64
		canPause, locked bool
	}{
		{&tokenringv1.CheckRequest{Limit: "tokens"}, 1, 0, true, false},
		{&tokenringv1.CheckRequest{Limit: "tokens", PauseMs: new(int64(0))}, 0, 0, true, false},
		{&tokenringv1.CheckRequest{Limit: "tokens", PauseMs: new(int64(1500))}, 0, 1500, true, false},
		{&tokenringv1.CheckRequest{Limits: []string{"requests", "tokens"}, PauseMs: new(int64(1500)), Cost: new(int64(0))}, 0, 1500, true, false},
		{&tokenringv1.CheckRequest{Limit: "login"}, 1, 0, false, true},
	} {
		r, err := calls.Check(within(t), test.request)
		if err != nil || r.Used != test.cost || r.PausedForMs != test.paused || r.CanPause != test.canPause || r.Locked != test.locked {
			t.Errorf("%v, %v, expected %+v", r, err, test)
		}
	}
}

func TestPauseRefusals(t *testing.T) {
	_, trusted := startWith(t, Config{Limiter: vendorLimits{}})
	_, untrusted := startWith(t, Config{Limiter: vendorLimits{}, Identity: identity.New(identity.Config{})})
	for _, test := range []struct {
		calls       tokenringv1.RateLimitServiceClient
		pause, cost int64
		code        codes.Code
		message     string
	}{
		{tokenringv1.NewRateLimitServiceClient(trusted), -1, 0, codes.InvalidArgument, refusalOf(request.Request{PauseMS: new(int64(-1))})},
		{tokenringv1.NewRateLimitServiceClient(trusted), 1, 1, codes.InvalidArgument, refusalOf(request.Request{PauseMS: new(int64(1)), Cost: new(int64(1))})},
		{tokenringv1.NewRateLimitServiceClient(untrusted), 1, 0, codes.PermissionDenied, denialOf(request.Request{PauseMS: new(int64(1))}, "127.0.0.1")},
	} {
		_, err := test.calls.Check(within(t), &tokenringv1.CheckRequest{Limit: "tokens", PauseMs: &test.pause, Cost: &test.cost})
		if s := status.Convert(err); s.Code() != test.code || s.Message() != test.message {
			t.Errorf("%v, expected %v: %s", err, test.code, test.message)
		}
	}
}

// A limiter need not have the method ColocateWith.
func TestColocateWith(t *testing.T) {
	for expected, l := range map[string]request.Limiter{"tokens": vendorLimits{}, "": struct{ request.Limiter }{vendorLimits{}}} {
		_, conn := startWith(t, Config{Limiter: l})
		r, err := tokenringv1.NewRateLimitServiceClient(conn).Check(within(t), &tokenringv1.CheckRequest{Limits: []string{"requests", "tokens"}})
		if err != nil || r.ColocateWith != expected || r.Results[0].ColocateWith != expected || r.Results[1].ColocateWith != "" {
			t.Errorf("%v, %v, expected %q for requests only", r, err, expected)
		}
	}
}
