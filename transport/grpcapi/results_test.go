package grpcapi

import (
	"context"
	"fmt"
	"strings"
	"testing"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/protobuf/proto"

	"github.com/tokenring/tokenring/bucket"
	"github.com/tokenring/tokenring/node"
	tokenringv1 "github.com/tokenring/tokenring/proto/tokenring/v1"
	"github.com/tokenring/tokenring/transport/codec"
	"github.com/tokenring/tokenring/transport/request"
)

// echo answers as a quota whose figures show the fields of the check. It denies the limit denied. Of several
// limits, the first decides.
type echo struct{ node string }

func (e echo) Check(_ context.Context, _ time.Duration, checks []node.Check, answers []node.Answer) {
	for i, c := range checks {
		answers[i] = node.Answer{
			Decision: bucket.Decision{Allowed: c.Limit != "denied", Burst: int64(c.AnchorDay)},
			Usage:    bucket.Usage{Used: c.Cost},
			Limit:    c.Limit, Key: c.Key, Plan: c.Plan, Kind: node.Quota, Node: e.node,
		}
	}
}

func TestResults(t *testing.T) {
	_, conn := startWith(t, Config{Limiter: echo{}})
	calls := tokenringv1.NewRateLimitServiceClient(conn)
	several := &tokenringv1.CheckRequest{
		Id: 7, Limits: []string{"denied", "api"}, Keys: []string{"b", "a"}, Costs: []int64{500, 1}, Plan: "pro", AnchorDay: new(int64(17)),
	}
	const quota = tokenringv1.Kind_QUOTA
	expected := &tokenringv1.CheckResponse{Id: 7, Limit: "denied", Key: "b", Used: 500, Plan: "pro", Burst: 17, Kind: quota,
		Results: []*tokenringv1.CheckResponse{
			{Limit: "denied", Key: "b", Used: 500, Plan: "pro", Burst: 17, Kind: quota},
			{Allowed: true, Limit: "api", Key: "a", Used: 1, Plan: "pro", Burst: 17, Kind: quota},
		}}
	if got, err := calls.Check(within(t), several); err != nil || !proto.Equal(got, expected) {
		t.Errorf("%v, %v, expected %v", got, err, expected)
	}
	all, err := calls.CheckBatch(within(t), batch(&tokenringv1.CheckRequest{AnchorDay: new(int64(0))}, several, &tokenringv1.CheckRequest{Limit: "api"}))
	if err != nil {
		t.Fatal(err)
	}
	if r := all.Results; !strings.HasPrefix(r[0].GetError().GetMessage(), "anchor_day: ") || !proto.Equal(r[1], expected) || !r[2].Allowed || r[2].Results != nil {
		t.Errorf("in a batch: %v", r)
	}
}

func TestCostBesideCosts(t *testing.T) {
	_, conn := startWith(t, Config{Limiter: echo{}})
	for cost, valid := range map[int64]bool{0: true, 1: false} {
		m := &tokenringv1.CheckRequest{Limits: []string{"api"}, Costs: []int64{500}, Cost: &cost}
		res, err := tokenringv1.NewRateLimitServiceClient(conn).Check(within(t), m)
		if valid && res.GetUsed() != 500 || !valid && !strings.Contains(fmt.Sprint(err), "costs: excludes cost") {
			t.Errorf("cost %d: %v, %v", cost, res, err)
		}
	}
}

// largest returns a batch with the most checks and limits.
func largest(keyBytes int) *tokenringv1.CheckBatchRequest {
	var names []string
	for i := range request.MaxLimits {
		names = append(names, fmt.Sprint("limit-", i))
	}
	m := batch()
	for id := range uint64(request.MaxChecks) {
		m.Checks = append(m.Checks, &tokenringv1.CheckRequest{Id: id, Limits: names, Key: new(strings.Repeat("k", keyBytes)), Plan: "pro"})
	}
	return m
}

// The client has the default receive limit of 4 MiB.
func TestLargestBatchIsReceived(t *testing.T) {
	_, conn := startWith(t, Config{Limiter: echo{"tokenring-0"}})
	for _, c := range []struct {
		name     string
		keyBytes int
		fits     bool
	}{
		{"short keys", 36, true},
		{"long keys", 800, false},
	} {
		res, err := tokenringv1.NewRateLimitServiceClient(conn).CheckBatch(within(t), largest(c.keyBytes))
		if err != nil || len(res.Results) != request.MaxChecks {
			t.Fatalf("%s: %d responses, %v", c.name, len(res.GetResults()), err)
		}
		for _, m := range res.Results {
			if len(m.Key) != c.keyBytes || len(m.Results) != request.MaxLimits || m.Results[15].Limit != "limit-15" || m.Results[15].Used != 1 {
				t.Fatalf("%s: %v", c.name, m)
			}
		}
		if first, last := res.Results[0].Results[0], res.Results[request.MaxChecks-1].Results[0]; first.Key == "" || (last.Key != "") != c.fits {
			t.Errorf("%s: the first result is %v, and the last %v", c.name, first, last)
		}
	}
}

func TestShrinkDropsResultsLast(t *testing.T) {
	long := strings.Repeat("x", 64)
	res := new(tokenringv1.CheckBatchResponse)
	for range request.MaxChecks {
		m := &tokenringv1.CheckResponse{Key: strings.Repeat("k", 900), Lease: strings.Repeat("l", 1200)}
		for range request.MaxLimits {
			m.Results = append(m.Results, &tokenringv1.CheckResponse{Limit: long, Plan: long, Key: m.Key})
		}
		res.Results = append(res.Results, m)
	}
	shrink(res)
	first, last := res.Results[0], res.Results[request.MaxChecks-1]
	if size := res.SizeVT(); size > maxReceived || size < maxReceived*99/100 || first.Results == nil || last.Results != nil || last.Lease == "" {
		t.Errorf("%d bytes, with %d results in the first response and %d in the last", size, len(first.Results), len(last.Results))
	}
}

// The codec of the Go client also bounds the number of messages within a message, which short keys reach first.
func TestStreamSplitsLargeResponses(t *testing.T) {
	_, conn := startWith(t, Config{Limiter: echo{}})
	for _, keyBytes := range []int{1, 800} {
		stream, err := tokenringv1.NewRateLimitServiceClient(conn).CheckStream(within(t), grpc.ForceCodecV2(codec.New()))
		if err != nil {
			t.Fatal(err)
		}
		if err := stream.Send(largest(keyBytes)); err != nil {
			t.Fatal(err)
		}
		for next := uint64(0); next < request.MaxChecks; {
			res, err := stream.Recv()
			if err != nil {
				t.Fatalf("keys of %d bytes, after %d responses: %v", keyBytes, next, err)
			}
			for _, m := range res.Results {
				if m.Id != next || len(m.Results) != request.MaxLimits || len(m.Results[15].Key) != keyBytes {
					t.Fatalf("response %d: %v", next, m)
				}
				next++
			}
		}
	}
}
