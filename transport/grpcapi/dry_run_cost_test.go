package grpcapi

import (
	"slices"
	"testing"

	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"github.com/tokenring/tokenring/node"
	tokenringv1 "github.com/tokenring/tokenring/proto/tokenring/v1"
)

func TestDryRunCost(t *testing.T) {
	l := newLimiter()
	_, conn := start(t, l)
	client := tokenringv1.NewRateLimitServiceClient(conn)
	for _, wrong := range []*tokenringv1.CheckRequest{
		{DryRunCost: 3}, {DryRun: true, DryRunCost: -3}, {DryRun: true, DryRunCost: 3, Cost: new(int64(1))},
		{DryRun: true, DryRunCost: 3, Limits: []string{"a"}, Costs: []int64{1}},
	} {
		if res, err := client.Check(within(t), wrong); status.Code(err) != codes.InvalidArgument {
			t.Errorf("%v: %v, %v", wrong, res, err)
		}
	}
	res, err := client.Check(within(t), &tokenringv1.CheckRequest{DryRun: true, DryRunCost: 3, Cost: new(int64(0))})
	if err != nil || !res.DryRun {
		t.Errorf("%v, %v", res, err)
	}
	if got, expected := slices.Concat(l.asked()...), []node.Check{{Key: "127.0.0.1", DryCost: 3}}; !slices.Equal(got, expected) {
		t.Errorf("asked %+v, expected %+v", got, expected)
	}
}
