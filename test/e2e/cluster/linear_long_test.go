//go:build long

package cluster

import (
	"context"
	"fmt"
	"os"
	"slices"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/tokenring/tokenring/test/internal/fixture"
	"github.com/tokenring/tokenring/test/internal/linear"
	"github.com/tokenring/tokenring/test/support/harness"
	"github.com/tokenring/tokenring/test/support/testseed"
	"github.com/tokenring/tokenring/test/support/wait"
)

const linearLimits = `
limits:
  - {name: fixed, rate: 0, burst: 10}
  - {name: refills, rate: 1/s, burst: 10}
  - {name: quota, quota: 10/87600h}
  - {name: places, concurrent: 10, hold: 1h}
`

// linearRules are these limits for the checker. A bucket that refills gets no tokens back while it moves to
// another node, which costs it less than a token.
var linearRules = map[string]linear.Limit{
	"fixed":   {Burst: 10},
	"refills": {Burst: 10, Every: time.Second, Lost: time.Second},
	"quota":   {Burst: 10}, // the period does not end
	"places":  {Burst: 10}, // nor does a lease run out
}

// Nodes join, leave and are restarted. All answers about a key, with their verdicts and tokens left, are
// still those of one exact bucket that never moves and decides one check after another. No moment is excused.
func TestLinearWhileNodesComeAndGo(t *testing.T) {
	rounds := 1
	if fixture.Chaos {
		rounds = 10
	}
	for proven, round := 0, 1; proven < rounds && !t.Failed(); round++ {
		if round > rounds+3 {
			t.Fatal("nodes stand still in round after round: this machine is too busy")
		}
		proves := true // also a round that -run leaves out
		t.Run(fmt.Sprint("round ", round), func(t *testing.T) { proves = linearRound(t) })
		if proves {
			proven++
		}
	}
}

// linearRound takes a new cluster through planned changes. It returns false if the machine was too busy for a
// result.
func linearRound(t *testing.T) bool {
	// The drain is longer than callers take to turn to other nodes, from the moment at which a node says that
	// it leaves.
	flags := []string{"--drain", "1s"}
	c := harness.Start(t, harness.Config{Nodes: 3, Flags: flags, Limits: linearLimits})
	q := startInquiry(t, c)
	q.awaitAll()
	q.join(c.Add())
	q.leave(c.Nodes()[1])
	old := fixture.Running(c)[:2]
	if fixture.Chaos {
		q.join(c.Add(), c.Add())
		q.leave(c.Nodes()[0], c.Nodes()[4])
		old = fixture.Running(c)
	}
	for _, n := range old {
		q.leave(n)
		q.join(n)
	}
	return q.explain()
}

// An inquiry is a load of which every answer is kept. The callers work in crews. Each crew has buckets of its
// own and goes from one to the next, and all its callers check the same bucket at once.
type inquiry struct {
	t       *testing.T
	c       *harness.Cluster
	begin   time.Time
	nodes   atomic.Pointer[[]*harness.Node] // nodes that are asked
	stop    context.CancelFunc
	working sync.WaitGroup
	crews   [8]crew
	events  []linear.Event
	stalled []string // nodes that stood still

	mu     sync.Mutex // guards faults
	faults []string
}

type crew struct {
	visits  atomic.Int64
	mu      sync.Mutex // guards what follows
	buckets [24]bucketSeen
}

// bucketSeen is one bucket and the answers about it.
type bucketSeen struct {
	limit, key string
	checks     []linear.Check
	leases     []string // of the places that are taken
	failed     bool     // an answer is missing, so the others prove nothing
}

func startInquiry(t *testing.T, c *harness.Cluster) *inquiry {
	ctx, cancel := context.WithCancel(t.Context())
	q := &inquiry{t: t, c: c, begin: time.Now(), stop: cancel}
	q.ask(fixture.Running(c))
	for i := range q.crews {
		w := &q.crews[i]
		for j := range w.buckets {
			w.buckets[j].key = fmt.Sprintf("linear-%d-%d", i, j)
			w.buckets[j].limit = []string{"fixed", "refills", "quota", "places"}[j%4]
		}
		q.working.Go(func() {
			tick := time.NewTicker(2 * fixture.Pace) // the nodes need the processors as well
			defer tick.Stop()
			for ctx.Err() == nil {
				q.visit(w, &w.buckets[int(w.visits.Load())%len(w.buckets)])
				w.visits.Add(1)
				<-tick.C
			}
		})
	}
	t.Cleanup(q.end)
	return q
}

func (q *inquiry) end() {
	q.stop()
	q.working.Wait()
}

func (q *inquiry) ask(nodes []*harness.Node) { q.nodes.Store(&nodes) }

// visit checks a bucket with all callers of a crew at once, each through another node.
func (q *inquiry) visit(w *crew, b *bucketSeen) {
	costs := []int64{1, 1, 2, 3, 0, 0, -1, -2}
	first := testseed.Rand(q.t).IntN(16)
	var callers sync.WaitGroup
	for caller := range 4 {
		callers.Go(func() {
			for i := range 2 {
				nodes := *q.nodes.Load()
				n := nodes[(first+caller+i)%len(nodes)]
				cost := costs[testseed.Rand(q.t).IntN(len(costs))]
				lease := ""
				if b.limit == "places" {
					cost, lease = w.ofPlaces(b, cost)
				}
				asked := time.Since(q.begin)
				a, err := ask(n, b, cost, lease)
				answered := time.Since(q.begin)
				w.mu.Lock()
				if a.Lease != "" {
					b.leases = append(b.leases, a.Lease)
				}
				b.checks = append(b.checks, linear.Check{
					Caller: caller, Asked: asked, Answered: answered, Cost: cost,
					Allowed: a.Allowed, Remaining: a.Remaining, Asker: n.ID, Decider: a.Node,
				})
				if err != nil || a.Degraded {
					b.failed = true
					q.fault("a caller of %s got %+v, %v for %s, asked after %v and answered after %v", n.ID, a, err, b.key, asked, answered)
				}
				w.mu.Unlock()
			}
		})
	}
	callers.Wait()
}

// ofPlaces turns a cost into one that a concurrent limit has. With a cost below 0, it returns the lease to
// give back.
func (w *crew) ofPlaces(b *bucketSeen, cost int64) (int64, string) {
	w.mu.Lock()
	defer w.mu.Unlock()
	if cost >= 0 || len(b.leases) == 0 {
		return min(max(cost, 0), 1), ""
	}
	lease := b.leases[0]
	b.leases = b.leases[1:]
	return -1, lease
}

// ask makes one check, or gives a place back. That answer does not say how many are left.
func ask(n *harness.Node, b *bucketSeen, cost int64, lease string) (harness.Answer, error) {
	if lease == "" {
		return n.Check(context.Background(), harness.Check{Limit: b.limit, Key: b.key, Cost: &cost})
	}
	there, err := n.Release(context.Background(), lease)
	return harness.Answer{Allowed: there, Remaining: -1, Node: "another node"}, err
}

func (q *inquiry) fault(format string, args ...any) {
	q.mu.Lock()
	defer q.mu.Unlock()
	q.faults = append(q.faults, fmt.Sprintf(format, args...))
}

// note keeps when a change of the cluster happened, for logs and drawings.
func (q *inquiry) note(what string, from time.Duration) {
	q.events = append(q.events, linear.Event{What: what, From: from, To: time.Since(q.begin)})
}

// awaitAll waits until every bucket was checked once more.
func (q *inquiry) awaitAll() {
	q.t.Helper()
	var until [len(q.crews)]int64
	for i := range q.crews {
		until[i] = q.crews[i].visits.Load() + int64(len(q.crews[i].buckets)) + 1 // one visit may be under way
	}
	for i := range q.crews {
		wait.For(q.t, harness.Slow, "all buckets to be checked", func() bool { return q.crews[i].visits.Load() >= until[i] })
	}
}

// join starts nodes. Callers ask them as soon as they are ready.
func (q *inquiry) join(nodes ...*harness.Node) {
	q.t.Helper()
	from := time.Since(q.begin)
	for _, n := range nodes {
		n.Start()
	}
	q.c.WaitReady()
	q.ask(fixture.Running(q.c))
	q.note(names(nodes)+" joined", from)
}

// leave lets nodes leave. Callers ask them until they say that they are not ready, as load balancers do.
func (q *inquiry) leave(nodes ...*harness.Node) {
	q.t.Helper()
	from := time.Since(q.begin)
	for _, n := range nodes {
		n.BeginLeaving()
	}
	for _, n := range nodes {
		wait.For(q.t, harness.Slow, n.ID+" to say that it leaves", func() bool { return !n.Ready() })
	}
	q.ask(slices.DeleteFunc(fixture.Running(q.c), func(n *harness.Node) bool { return slices.Contains(nodes, n) }))
	for _, n := range nodes {
		if err := n.Wait(); err != nil {
			q.fault("%s left with %v", n.ID, err)
		}
		q.noteStall(n)
	}
	q.note(names(nodes)+" left", from)
}

// noteStall finds out from the log of a node whether the machine was so busy that the node stood still. Such
// a node ends all its streams, as if it had died. The checks on them are then sent again and charged again.
func (q *inquiry) noteStall(n *harness.Node) {
	if len(n.StoodStill()) > 0 {
		q.stalled = append(q.stalled, n.ID)
	}
}

func names(nodes []*harness.Node) string {
	text := nodes[0].ID
	for _, n := range nodes[1:] {
		text += " and " + n.ID
	}
	return text
}

// explain ends the inquiry. One exact bucket must explain all answers about each key. It returns false if
// there are faults that a busy machine may have caused.
func (q *inquiry) explain() bool {
	q.t.Helper()
	q.awaitAll()
	q.end()
	for _, n := range fixture.Running(q.c) {
		q.noteStall(n)
	}
	for _, e := range q.events {
		q.t.Logf("%v to %v: %s", e.From.Round(time.Millisecond), e.To.Round(time.Millisecond), e.What)
	}
	checks, denied, moves := 0, 0, 0
	for i := range q.crews {
		for _, b := range q.crews[i].buckets {
			checks += len(b.checks)
			for j, c := range b.checks {
				if !c.Allowed {
					denied++
				}
				if j > 0 && c.Decider != b.checks[j-1].Decider {
					moves++
				}
			}
			q.judge(&b)
		}
	}
	q.t.Logf("%d checks of %d buckets, %d denied, the decider changed %d times; %d faults; stood still: %q",
		checks, len(q.crews)*len(q.crews[0].buckets), denied, moves, len(q.faults), q.stalled)
	report := q.t.Errorf
	if len(q.faults) > 0 && len(q.stalled) > 0 {
		report = q.t.Logf
		q.t.Log("this round proves nothing, since nodes stood still")
	}
	for _, f := range q.faults[:min(mostShown, len(q.faults))] {
		report("%s", f)
	}
	return len(q.faults) == 0 || len(q.stalled) == 0
}

const mostShown = 5 // faults of a round that are logged

// judge looks for one exact bucket that can have given all answers about b.
func (q *inquiry) judge(b *bucketSeen) {
	if b.failed {
		return
	}
	v := linear.Explain(linearRules[b.limit], b.checks)
	if v == nil {
		return
	}
	drawn := ""
	if len(q.faults) < mostShown {
		drawn = "\nDrawn in " + q.draw(v)
	}
	q.fault("%s, the answers of %s (%s) are not those of one bucket: %v%s", q.when(v.At), b.key, b.limit, v, drawn)
}

// when returns which change of the cluster a moment belongs to.
func (q *inquiry) when(at time.Duration) string {
	text := "before all changes"
	for _, e := range q.events {
		if at >= e.From {
			text = "when " + e.What
		}
		if at > e.To {
			text = "after " + e.What
		}
	}
	return text
}

// draw draws a violation into a file that outlives the test, and returns the file's name.
func (q *inquiry) draw(v *linear.Violation) string {
	f, err := os.CreateTemp("", "tokenring-history-*.html")
	if err != nil {
		return err.Error()
	}
	f.Close()
	if err := v.Draw(f.Name(), q.events); err != nil {
		return err.Error()
	}
	return f.Name()
}

func TestExactlyTwentyOfAHundredInManyRounds(t *testing.T) {
	twentyOfAHundred(t, fixture.ChaosForm(50, 200))
}
