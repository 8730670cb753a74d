package client

import (
	"cmp"
	"context"
	"errors"
	"net"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/metadata"
	"google.golang.org/grpc/status"
	"google.golang.org/protobuf/proto"

	tokenringv1 "github.com/tokenring/tokenring/proto/tokenring/v1"
	"github.com/tokenring/tokenring/test/support/memnet"
)

// fakeNode chooses its answer by the name of the limit. It answers the checks of one message in reverse
// order.
type fakeNode struct {
	tokenringv1.UnimplementedRateLimitServiceServer
	name     string
	named    bool                    // its streams name it
	itemizes bool                    // it knows costs and results; otherwise it ignores them, as older nodes do
	pauses   bool                    // it knows pause_ms; otherwise it ignores it, as older nodes do
	holder   func(key string) string // names the node that decides; nil for this one
	messages atomic.Int64
	last     atomic.Pointer[tokenringv1.CheckRequest]
	restarts atomic.Int64                  // streams that end instead of an answer
	expiries atomic.Int64                  // checks with a deadline that are dropped as too late
	farewell string                        // the message with which they end
	spent    atomic.Int64                  // sum of all costs
	stalled  atomic.Pointer[chan struct{}] // closed when the node resumes
}

func (n *fakeNode) CheckStream(s grpc.BidiStreamingServer[tokenringv1.CheckBatchRequest, tokenringv1.CheckBatchResponse]) error {
	if n.named {
		if err := s.SetHeader(metadata.Pairs(tokenringv1.NodeHeader, n.name)); err != nil {
			return err
		}
	}
	for {
		req, err := s.Recv()
		if err != nil {
			return err
		}
		n.messages.Add(1)
		resp := n.answerAll(req)
		if n.restarts.Add(-1) >= 0 {
			return status.Error(codes.Unavailable, cmp.Or(n.farewell, "restarting"))
		}
		if err := s.Send(resp); err != nil {
			return err
		}
	}
}

// stall keeps the node from answering until resume is called.
func (n *fakeNode) stall() (resume func()) {
	resumed := make(chan struct{})
	n.stalled.Store(&resumed)
	return func() { close(resumed) }
}

func (n *fakeNode) answerAll(req *tokenringv1.CheckBatchRequest) *tokenringv1.CheckBatchResponse {
	if resumed := n.stalled.Load(); resumed != nil {
		<-*resumed
	}
	resp := &tokenringv1.CheckBatchResponse{}
	for _, r := range slices.Backward(req.Checks) {
		n.last.Store(r)
		if r.DeadlineMs != 0 && n.expiries.Add(-1) >= 0 {
			resp.Results = append(resp.Results, &tokenringv1.CheckResponse{Id: r.Id, Error: &tokenringv1.Error{Code: tokenringv1.ExpiredCode}})
			continue
		}
		if n.itemizes && len(r.Limits) > 0 {
			resp.Results = append(resp.Results, n.answerEach(r))
			continue
		}
		n.spent.Add(r.GetCost())
		resp.Results = append(resp.Results, n.answer(r))
	}
	return resp
}

// answerEach answers for each of several limits. The last one counts as the closest to a denial.
func (n *fakeNode) answerEach(r *tokenringv1.CheckRequest) *tokenringv1.CheckResponse {
	var results []*tokenringv1.CheckResponse
	for i, limit := range r.Limits {
		one := &tokenringv1.CheckRequest{Limit: limit, Key: r.Key, Cost: r.Cost}
		if len(r.Keys) > 0 {
			one.Key = &r.Keys[i]
		}
		if len(r.Costs) > 0 {
			one.Cost = &r.Costs[i]
		}
		if r.DryRun {
			one.Cost = new(int64)
		}
		n.spent.Add(one.GetCost())
		results = append(results, n.answer(one))
	}
	a := proto.CloneOf(results[len(results)-1])
	a.Id, a.Results = r.Id, results
	return a
}

func (n *fakeNode) answer(r *tokenringv1.CheckRequest) *tokenringv1.CheckResponse {
	a := &tokenringv1.CheckResponse{Id: r.Id, Allowed: true, Limit: r.Limit, Key: r.GetKey(), Node: n.name, Burst: 20, Remaining: r.GetCost(), ResetAfterMs: 600}
	if len(r.Keys) > 0 {
		a.Limit, a.Key = r.Limits[0], r.Keys[0]
	}
	if n.holder != nil {
		a.Node = n.holder(a.Key)
	}
	if n.pauses {
		a.CanPause, a.PausedForMs = true, r.GetPauseMs()
	}
	switch r.Limit {
	case "banned":
		a.Allowed, a.RetryAfterMs, a.ResetAfterMs = false, 1500, 12000
	case "half":
		a.Remaining, a.ResetAfterMs, a.FillTimeMs = 10, 5900, 12000
	case "never":
		a.Allowed, a.RetryAfterMs, a.ResetAfterMs = false, -1, -1
	case "partners":
		a.Burst, a.Remaining, a.ResetAfterMs = -1, -1, 0
	case "lost":
		a.Allowed, a.Degraded, a.RetryAfterMs, a.Remaining, a.ResetAfterMs = false, true, 1000, 0, 0
	case "shadow":
		a.ShadowDenied = true
	case "quota", "shadow quota":
		a.Kind, a.Remaining, a.ShadowDenied = tokenringv1.Kind_QUOTA, 10, r.Limit == "shadow quota" && r.GetCost() > 10
	case "window":
		a.Kind, a.Remaining = tokenringv1.Kind_WINDOW, 10
	case "lockout":
		a.HasLockout, a.Remaining = true, 10
	case "counted":
		a.Kind, a.Burst, a.Remaining, a.Period = tokenringv1.Kind_QUOTA, -1, -1, "p"
	case "apo":
		return &tokenringv1.CheckResponse{Id: r.Id, Error: &tokenringv1.Error{Code: "unknown_limit", Message: "no such limit"}}
	case "a b":
		return &tokenringv1.CheckResponse{Id: r.Id, Error: &tokenringv1.Error{Code: invalidArgument, Message: "no name"}}
	}
	return a
}

// listen returns a listener on an address, which may have port 0.
func listen(t *testing.T, addr string) net.Listener {
	t.Helper()
	l, err := net.Listen("tcp", addr)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { l.Close() })
	return l
}

// serve runs a node on l. It returns the address, and a function that ends the node.
func serve(t *testing.T, l net.Listener, n *fakeNode) (addr string, stop func()) {
	t.Helper()
	s := grpc.NewServer(grpc.MaxRecvMsgSize(maxMessage))
	tokenringv1.RegisterRateLimitServiceServer(s, n)
	var running sync.WaitGroup
	running.Go(func() { _ = s.Serve(l) }) // ends with Stop
	stop = func() { s.Stop(); running.Wait() }
	t.Cleanup(stop)
	return l.Addr().String(), stop
}

func start(t *testing.T, config Config) *Client {
	t.Helper()
	c, err := New(config)
	if err != nil {
		t.Fatal(err)
	}
	c.Start()
	t.Cleanup(func() {
		for range 2 {
			if err := c.Close(context.Background()); err != nil {
				t.Error(err)
			}
		}
	})
	return c
}

// patient returns a Config with a timeout that is longer than any test should take.
func patient(addrs ...string) Config { return Config{Addrs: addrs, Timeout: time.Minute} }

// startOn starts a client on a network in memory.
func startOn(t *testing.T, network *memnet.Network, config Config) *Client {
	t.Helper()
	config.Dial = []grpc.DialOption{network.Dialer()}
	return start(t, config)
}

// startPair starts two nodes and a client of them, for a test on the virtual clock.
func startPair(t *testing.T, a, b *fakeNode, config Config) *Client {
	t.Helper()
	network := new(memnet.Network)
	for i, n := range []*fakeNode{a, b} {
		addr, _ := serve(t, network.Listen(1+i), n)
		config.Addrs = append(config.Addrs, addr)
	}
	return startOn(t, network, config)
}

func TestAnswers(t *testing.T) {
	addr, _ := serve(t, listen(t, "127.0.0.1:0"), &fakeNode{name: "a"})
	c := start(t, patient(addr))
	for _, test := range []struct {
		check Check
		want  Answer
	}{
		{Check{Limit: "api", Key: "user:1", Cost: 1}, Answer{Allowed: true, Limit: "api", Key: "user:1", Burst: 20, Remaining: 1, ResetAfter: 600 * time.Millisecond}},
		{Check{Limit: "banned", Cost: -3}, Answer{Limit: "banned", Burst: 20, Remaining: -3, RetryAfter: 1500 * time.Millisecond, ResetAfter: 12 * time.Second}},
		{Check{Limit: "never", Look: true}, Answer{Limit: "never", Burst: 20, RetryAfter: Never, ResetAfter: Never}},
		{Check{Limit: "lost", Look: true}, Answer{Limit: "lost", Burst: 20, RetryAfter: time.Second, Degraded: true}},
		{Check{Limit: "shadow", Look: true}, Answer{Allowed: true, Limit: "shadow", Burst: 20, ResetAfter: 600 * time.Millisecond, ShadowDenied: true, shadow: true}},
	} {
		test.want.Node = "a"
		if got, err := c.Check(t.Context(), test.check); err != nil || got != test.want {
			t.Errorf("%+v: %+v, %v, want %+v", test.check, got, err, test.want)
		}
	}
	for code, limit := range map[string]string{"unknown_limit": "apo", invalidArgument: strings.Repeat("l", maxMessage)} {
		_, err := c.Allow(t.Context(), limit, "k")
		if e, ok := errors.AsType[*Error](err); !ok || e.Code != code {
			t.Errorf("limit %.10s: %v, want %s", limit, err, code)
		}
	}
}

func TestRequests(t *testing.T) {
	n := &fakeNode{}
	addr, _ := serve(t, listen(t, "127.0.0.1:0"), n)
	c := start(t, patient(addr))
	both := []string{"user", "tenant"}
	for _, test := range []struct {
		check Check
		want  *tokenringv1.CheckRequest
	}{
		{Check{}, &tokenringv1.CheckRequest{}},
		{Check{Limit: "api", Key: "k"}, &tokenringv1.CheckRequest{Limit: "api", Key: new("k")}},
		{Check{Cost: 3}, &tokenringv1.CheckRequest{Cost: new(int64(3))}},
		{Check{Cost: 3, Look: true}, &tokenringv1.CheckRequest{Cost: new(int64(0))}},
		{Check{Plan: "pro", AnchorDay: 17}, &tokenringv1.CheckRequest{Plan: "pro", AnchorDay: new(int64(17))}},
		{Check{Limits: both, Costs: []int64{1, 5}, Look: true}, &tokenringv1.CheckRequest{Limits: both, Cost: new(int64(0))}},
		{Check{Limits: both}, &tokenringv1.CheckRequest{Limits: both}},
		{Check{Limits: both, Key: "k"}, &tokenringv1.CheckRequest{Limits: both, Key: new("k")}},
		{Check{Limits: both, Keys: []string{"u", "t"}, Limit: "api", Key: "k"}, &tokenringv1.CheckRequest{Limits: both, Keys: []string{"u", "t"}}},
	} {
		if _, err := c.Check(t.Context(), test.check); err != nil {
			t.Errorf("%+v: %v", test.check, err)
			continue
		}
		got := n.last.Load()
		test.want.Id, test.want.Cost = got.Id, cmp.Or(test.want.Cost, new(int64(1)))
		if !proto.Equal(got, test.want) {
			t.Errorf("%+v: sent %v, want %v", test.check, got, test.want)
		}
	}
}

func TestBatchKeepsItsOrderBeyondOneMessage(t *testing.T) {
	addr, _ := serve(t, listen(t, "127.0.0.1:0"), &fakeNode{})
	c := start(t, patient(addr))
	checks := make([]Check, 2000)
	for i := range checks {
		checks[i] = Check{Limit: "api", Key: "k", Cost: int64(i + 1)}
	}
	checks[77].Limit, checks[78].Key = "apo", strings.Repeat("k", maxMessage)
	answers, err := c.CheckAll(t.Context(), checks)
	if err != nil {
		t.Fatal(err)
	}
	for i, a := range answers {
		if wrong := i == 77 || i == 78; wrong != (a.Err != nil) || !wrong && a.Remaining != int64(i+1) {
			t.Fatalf("answer %d: %+v", i, a)
		}
	}
}

// Even with long keys, no message is larger than a node accepts.
func TestLongKeys(t *testing.T) {
	n := &fakeNode{}
	addr, _ := serve(t, listen(t, "127.0.0.1:0"), n)
	c := start(t, patient(addr))
	longest := Check{Limits: slices.Repeat([]string{strings.Repeat("l", 64)}, 16), Key: strings.Repeat("k", 1024)}
	answers, err := c.CheckAll(t.Context(), slices.Repeat([]Check{longest}, 500))
	if err != nil || len(answers) != 500 || !answers[499].Allowed || answers[499].Degraded {
		t.Errorf("%d answers, %v", len(answers), err)
	}
	if messages := n.messages.Load(); messages > 20 {
		t.Errorf("9 MB took %d messages", messages)
	}
}

func TestCallersShareMessages(t *testing.T) {
	n := &fakeNode{}
	addr, _ := serve(t, listen(t, "127.0.0.1:0"), n)
	c := start(t, patient(addr))
	const callers, each = 200, 50
	var wg sync.WaitGroup
	for range callers {
		wg.Go(func() {
			for range each {
				if _, err := c.Allow(t.Context(), "api", "k"); err != nil {
					t.Error(err)
					return
				}
			}
		})
	}
	wg.Wait()
	if messages := n.messages.Load(); messages > callers*each/2 {
		t.Errorf("%d checks took %d messages, want far fewer", callers*each, messages)
	}
}
