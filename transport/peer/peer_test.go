package peer

import (
	"context"
	"errors"
	"fmt"
	"net"
	"strings"
	"sync"
	"testing"
	"time"

	"google.golang.org/protobuf/proto"

	"github.com/tokenring/tokenring/bucket"
	"github.com/tokenring/tokenring/node"
	"github.com/tokenring/tokenring/node/members"
	peerv1 "github.com/tokenring/tokenring/proto/peer/v1"
	"github.com/tokenring/tokenring/test/support/wait"
	"github.com/tokenring/tokenring/transport/frame"
)

const slow = 20 * time.Second // enough for everything in these tests, also on the slowest machine

// decider is a fake Decider, for which do decides.
type decider struct {
	mu sync.Mutex
	do func(takes []bucket.Take, outs []bucket.Outcome)
}

func (d *decider) Take(_ context.Context, takes []bucket.Take, outs []bucket.Outcome) {
	d.mu.Lock()
	do := d.do
	d.mu.Unlock()
	do(takes, outs)
}

func (d *decider) Later(ctx context.Context, takes []bucket.Take, outs []bucket.Outcome) {
	d.Take(ctx, takes, outs)
}

func serve(t *testing.T, boot uint64, addr string, d Decider) (*Server, node.Peer) {
	t.Helper()
	l, err := net.Listen("tcp", addr)
	if err != nil {
		t.Fatal(err)
	}
	s := NewServer(ServerConfig{ID: "b", Boot: boot, Decider: d})
	s.Start(l)
	t.Cleanup(func() {
		for range 2 {
			if err := s.Close(context.Background()); err != nil {
				t.Error(err)
			}
		}
	})
	return s, node.Peer{ID: "b", Boot: boot, Addr: l.Addr().String()}
}

// eachVersion runs a test with checks in frames (version 3), and over gRPC (version 4).
func eachVersion(t *testing.T, test func(t *testing.T, version int)) {
	for _, version := range []int{3, 4} {
		t.Run(fmt.Sprintf("version %d", version), func(t *testing.T) { test(t, version) })
	}
}

func pool(t *testing.T, version int, peers ...node.Peer) *Pool {
	t.Helper()
	p := NewPool(PoolConfig{ID: "a", Boot: 1})
	p.SetMembers(versions(version, peers...))
	p.SetPeers(peers)
	t.Cleanup(func() {
		for range 2 {
			if err := p.Close(context.Background()); err != nil {
				t.Error(err)
			}
		}
	})
	return p
}

// versions are members that all speak one version of the protocol.
func versions(version int, peers ...node.Peer) (all members.View) {
	for _, to := range peers {
		all = append(all, members.Member{ID: to.ID, Boot: to.Boot, Peer: to.Addr, Protocol: version})
	}
	return all
}

func limit(tb testing.TB, tokens int64, per time.Duration, burst int64) bucket.Limit {
	tb.Helper()
	l, err := bucket.NewLimit(tokens, per, burst)
	if err != nil {
		tb.Fatal(err)
	}
	return l
}

func ask(t *testing.T, p *Pool, to node.Peer, takes ...bucket.Take) []bucket.Outcome {
	t.Helper()
	ctx, cancel := context.WithTimeout(t.Context(), slow)
	defer cancel()
	outs := make([]bucket.Outcome, len(takes))
	p.Take(ctx, slow, to, takes, outs)
	return outs
}

// A check that no correct node sends is refused before a bucket is created or changed. Other nodes would
// refuse the replicas of such a bucket.
func TestBadChecks(t *testing.T) { eachVersion(t, testBadChecks) }

func testBadChecks(t *testing.T, version int) {
	d := &decider{do: func(takes []bucket.Take, _ []bucket.Outcome) {
		if len(takes) > 0 {
			t.Errorf("%+v was decided", takes)
		}
	}}
	_, to := serve(t, 2, "127.0.0.1:0", d)
	p := pool(t, version, to)
	l := limit(t, 1, time.Second, 5)
	for name, take := range map[string]bucket.Take{
		"key":          {Name: "api", Key: strings.Repeat("k", bucket.MaxKeyBytes+1), Limit: l, Cost: 1},
		"name":         {Name: strings.Repeat("n", maxName+1), Key: "k", Limit: l, Cost: 1},
		"zero in name": {Name: "a\x00b", Key: "k", Limit: l, Cost: 1},
		"cost":         {Name: "api", Key: "k", Limit: l, Cost: bucket.MaxCost + 1},
	} {
		if out := ask(t, p, to, take)[0]; out.Err == nil {
			t.Errorf("%s: %+v, want an error", name, out)
		}
	}
	err := undecidedFromWire(&peerv1.Undecided{Moved: &peerv1.Epoch{Counter: maxCounter + 1, Boot: 2}})
	if _, ok := errors.AsType[*node.MovedError](err); ok || err == nil {
		t.Errorf("a holder in an epoch that cannot be: %v", err)
	}
}

// A take and its outcome arrive as they were sent, whatever their values.
func TestRoundTrip(t *testing.T) { eachVersion(t, testRoundTrip) }

func testRoundTrip(t *testing.T, version int) {
	takes := []bucket.Take{
		{Name: "api", Key: "203.0.113.9", Limit: limit(t, 100, time.Minute, 20), Cost: 1},
		{Name: "api", Key: "k\x00\xff é", Limit: limit(t, 100, time.Minute, 20), Version: 1<<64 - 1, Cost: -bucket.MaxCost},
		{Name: "inline 1/2 3", Key: "k", Limit: limit(t, 0, 0, 1<<60), Cost: bucket.MaxCost, Charge: true},
		{Name: "x", Key: "k", Limit: limit(t, 1<<62, 1, 1), Cost: 0},
	}
	outcomes := []bucket.Outcome{
		{Decision: bucket.Decision{Allowed: true, Burst: 20, Remaining: 19, ResetAfter: 600 * time.Millisecond}},
		{Decision: bucket.Decision{Burst: 20, RetryAfter: 1<<62 + 1, ResetAfter: 1<<62 + 2}},
		{Decision: bucket.Decision{Burst: 1 << 60, RetryAfter: bucket.Never, ResetAfter: bucket.Never}},
		{Err: errors.New("reason")},
	}
	d := &decider{do: func(got []bucket.Take, outs []bucket.Outcome) {
		for i, take := range got {
			if take != takes[i] {
				t.Errorf("take %d arrived as %+v, was sent as %+v", i, take, takes[i])
			}
		}
		copy(outs, outcomes)
	}}
	_, to := serve(t, 7, "127.0.0.1:0", d)
	got := ask(t, pool(t, version, to), to, takes...)
	for i, want := range outcomes[:3] {
		if got[i] != want {
			t.Errorf("outcome %d arrived as %+v, was sent as %+v", i, got[i], want)
		}
	}
	if err := got[3].Err; err == nil || err.Error() != "undecided: reason" {
		t.Errorf("an undecided check arrived with the error %v", err)
	}
}

func TestManyCallersShareTheStream(t *testing.T) { eachVersion(t, testManyCallersShareTheStream) }

func testManyCallersShareTheStream(t *testing.T, version int) {
	store := bucket.New(bucket.Config{})
	d := &decider{do: func(takes []bucket.Take, outs []bucket.Outcome) {
		for i := range takes {
			outs[i].Decision = store.Take(&takes[i]).Decision
		}
	}}
	_, to := serve(t, 7, "127.0.0.1:0", d)
	p, l := pool(t, version, to), limit(t, 0, 0, 20)
	for round := range 20 {
		var mu sync.Mutex
		allowed := 0
		var wg sync.WaitGroup
		for range 100 {
			wg.Go(func() {
				out := ask(t, p, to, bucket.Take{Name: "api", Key: fmt.Sprint(round), Limit: l, Cost: 1})[0]
				mu.Lock()
				defer mu.Unlock()
				if out.Err != nil {
					t.Error(out.Err)
				} else if out.Allowed {
					allowed++
				}
			})
		}
		wg.Wait()
		if allowed != 20 {
			t.Fatalf("round %d: %d of 100 allowed, want exactly 20", round, allowed)
		}
	}
}

// A check for an incarnation that has exited does not reach its successor at the same address.
func TestAnotherBootIsRefused(t *testing.T) { eachVersion(t, testAnotherBootIsRefused) }

func testAnotherBootIsRefused(t *testing.T, version int) {
	d := &decider{do: func([]bucket.Take, []bucket.Outcome) { t.Error("the wrong boot was asked to decide") }}
	_, to := serve(t, 7, "127.0.0.1:0", d)
	gone := to
	gone.Boot = 6
	p := pool(t, version, gone)
	if out := ask(t, p, gone, bucket.Take{Limit: limit(t, 1, 1, 1), Cost: 1})[0]; !errors.Is(out.Err, node.ErrDown) {
		t.Errorf("asking a boot that is gone: %v, want not connected", out.Err)
	}
}

func TestRestartUnderTheSameAddress(t *testing.T) { eachVersion(t, testRestartUnderTheSameAddress) }

func testRestartUnderTheSameAddress(t *testing.T, version int) {
	d := &decider{do: func(_ []bucket.Take, outs []bucket.Outcome) { clear(outs) }}
	first, to := serve(t, 7, "127.0.0.1:0", d)
	p := pool(t, version, to)
	if out := ask(t, p, to, bucket.Take{Limit: limit(t, 1, 1, 1), Cost: 1})[0]; out.Err != nil {
		t.Fatal(out.Err)
	}
	if err := first.Close(t.Context()); err != nil {
		t.Fatal(err)
	}
	wait.For(t, slow, "the end of the stream to be noticed", func() bool { return !p.Connected(7) })

	_, again := serve(t, 8, to.Addr, d)
	p.SetMembers(versions(version, again))
	p.SetPeers([]node.Peer{again})
	if out := ask(t, p, again, bucket.Take{Limit: limit(t, 1, 1, 1), Cost: 1})[0]; out.Err != nil {
		t.Errorf("the new boot: %v", out.Err)
	}
	if out := ask(t, p, to, bucket.Take{Limit: limit(t, 1, 1, 1), Cost: 1})[0]; !errors.Is(out.Err, node.ErrDown) {
		t.Errorf("the old boot, no longer a peer: %v, want not connected", out.Err)
	}
}

// Checks are sent in frames until gossip reports that the peer supports gRPC, and then on a new connection. No check is lost or
// decided twice during the switch.
func TestVersionIsHeardLater(t *testing.T) {
	store := bucket.New(bucket.Config{})
	d := &decider{do: func(takes []bucket.Take, outs []bucket.Outcome) {
		for i := range takes {
			outs[i].Decision = store.Take(&takes[i]).Decision
		}
	}}
	_, to := serve(t, 7, "127.0.0.1:0", d)
	p, l := pool(t, 3, to), limit(t, 0, 0, 1000)
	const callers, each = 10, 100
	var all sync.WaitGroup
	for range callers {
		all.Go(func() {
			for range each {
				if out := ask(t, p, to, bucket.Take{Name: "api", Key: "k", Limit: l, Cost: 1})[0]; out.Err != nil || !out.Allowed {
					t.Errorf("answer %+v", out)
				}
			}
		})
	}
	for version := range 10 {
		p.SetMembers(versions(3+version%2, to))
		ask(t, p, to, bucket.Take{Name: "other", Key: "k", Limit: l, Cost: 1})
	}
	all.Wait()
	if left := ask(t, p, to, bucket.Take{Name: "api", Key: "k", Limit: l})[0]; left.Remaining != 0 {
		t.Errorf("%d tokens are left after %d checks of %d", left.Remaining, callers*each, callers*each)
	}
}

// If a connection ends between request and response, the error differs from that for a missing connection,
// because tokens may have been taken.
func TestLostIsTold(t *testing.T) { eachVersion(t, testLostIsTold) }

func testLostIsTold(t *testing.T, version int) {
	asked, release := make(chan struct{}), make(chan struct{})
	d := &decider{do: func([]bucket.Take, []bucket.Outcome) { close(asked); <-release }}
	s, to := serve(t, 7, "127.0.0.1:0", d)
	p := pool(t, version, to)
	done := make(chan bucket.Outcome)
	go func() { done <- ask(t, p, to, bucket.Take{Limit: limit(t, 1, 1, 1), Cost: 1})[0] }()
	<-asked
	closed := make(chan error)
	go func() { closed <- s.Close(context.Background()) }()
	if out := <-done; !errors.Is(out.Err, node.ErrLost) {
		t.Errorf("the connection ended before the answer: %v, want ErrLost", out.Err)
	}
	close(release)
	if err := <-closed; err != nil {
		t.Error(err)
	}
}

// No caller waits for a check whose time is over, so no tokens are taken for it.
func TestExpiredChecksAreNotDecided(t *testing.T) {
	decided := 0
	d := &decider{do: func(takes []bucket.Take, outs []bucket.Outcome) { decided += len(takes) }}
	for _, c := range []struct {
		name    string
		change  func(*peerv1.Checks)
		decided int
	}{
		{"without time left", func(w *peerv1.Checks) { w.BudgetsUs[0] = 0 }, 0},
		{"of an impossible limit", func(w *peerv1.Checks) { w.Buckets.Rules[0].Per = 0 }, 0},
		{"of an impossible cost", func(w *peerv1.Checks) { w.Costs[0] = -1 << 63 }, 0},
		{"that is good", func(*peerv1.Checks) {}, 1},
	} {
		decided = 0
		replies := &replies{}
		a := checkHandler{decider: d, client: replies}
		if err := a.handle(t.Context(), checks(t, c.change)); err != nil {
			t.Fatal(err)
		}
		got := replies.sent[0]
		if decided != c.decided || len(got.Seqs) != c.decided || len(got.Undecided) != 1-c.decided {
			t.Errorf("a check %s was answered %v and decided %d times", c.name, got, decided)
		}
	}
}

// checks returns a message with one valid check, to which change was applied.
func checks(t *testing.T, change func(*peerv1.Checks)) *peerv1.Checks {
	t.Helper()
	w := checksToWire([]checkRequest{{seq: 1, timeout: time.Second, take: bucket.Take{Name: "api", Key: "k", Limit: limit(t, 1, 1, 1), Cost: 1}}})
	change(w)
	return w
}

// If the columns of a message do not fit together, none of its checks is decided, and the stream ends.
func TestBadColumns(t *testing.T) {
	d := &decider{do: func([]bucket.Take, []bucket.Outcome) { t.Error("something was decided") }}
	for name, change := range map[string]func(*peerv1.Checks){
		"numbers": func(w *peerv1.Checks) { w.Seqs = nil },
		"costs":   func(w *peerv1.Checks) { w.Costs = append(w.Costs, 1) },
		"budgets": func(w *peerv1.Checks) { w.BudgetsUs = nil },
		"charged": func(w *peerv1.Checks) { w.Charged = []uint32{1} },

		"charged beyond an int of 32 bits": func(w *peerv1.Checks) { w.Charged = []uint32{1 << 31} },
		"rule beyond an int of 32 bits":    func(w *peerv1.Checks) { w.Buckets.By[0] = 1 << 31 },

		"rules": func(w *peerv1.Checks) { w.Buckets.Rules = nil },
		"by":    func(w *peerv1.Checks) { w.Buckets.By = nil },
		"sizes": func(w *peerv1.Checks) { w.Buckets.Sizes[0] = 2 },
		"keys":  func(w *peerv1.Checks) { w.Buckets.Keys = nil },
		"many": func(w *peerv1.Checks) {
			n := maxChecks + 1
			w.Buckets.By, w.Buckets.Sizes, w.Buckets.Keys = make([]uint32, n), make([]uint32, n), nil
			w.Seqs, w.Costs, w.BudgetsUs = make([]uint64, n), make([]int64, n), make([]uint32, n)
		},
	} {
		a := checkHandler{decider: d, client: &replies{}}
		if err := a.handle(t.Context(), checks(t, change)); err == nil {
			t.Errorf("%s: it was answered, want an error", name)
		}
	}
	good := newOutcomes()
	good.add(1, &bucket.Outcome{})
	for name, change := range map[string]func(*peerv1.Outcomes){
		"allowed":   func(w *peerv1.Outcomes) { w.Allowed = nil },
		"bursts":    func(w *peerv1.Outcomes) { w.Bursts = nil },
		"remaining": func(w *peerv1.Outcomes) { w.Remaining = nil },
		"retries":   func(w *peerv1.Outcomes) { w.RetriesAfterNs = nil },
		"resets":    func(w *peerv1.Outcomes) { w.ResetsAfterNs = nil },
	} {
		w := proto.CloneOf(good.wire)
		change(w)
		if got, err := outcomesFromWire(w, nil); err == nil {
			t.Errorf("%s: read as %+v", name, got)
		}
	}
}

// replies is a sender that remembers what was sent.
type replies struct{ sent []*peerv1.Outcomes }

func (r *replies) Send(m frame.Outgoing) error {
	r.sent = append(r.sent, proto.CloneOf(m.(*peerv1.Outcomes)))
	return nil
}
