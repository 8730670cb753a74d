package simulation

import (
	"slices"
	"sync"
	"testing"
	"time"

	"github.com/tokenring/tokenring/node"
	"github.com/tokenring/tokenring/test/support/long"
)

// A vendorLimit is a rate that a vendor enforces on the starts of calls.
type vendorLimit struct {
	name, fields string
	perToken     time.Duration
	burst        int64
	cost         func(call) int64
}

var vendorLimits = []vendorLimit{
	{"llm-tokens", "rate: 100/s, burst: 40, max_wait: 1m, max_pause: 1m, on_failure: deny", 10 * time.Millisecond, 40,
		func(c call) int64 { return c.tokens }},
	{"llm-requests", "rate: 10/s, burst: 2, max_wait: 1m, colocate_with: llm-tokens, on_failure: deny", 100 * time.Millisecond, 2,
		func(call) int64 { return 1 }},
}

// workerCosts has the tokens of each worker's calls. The small ones would drain both limits before a large one fits.
var workerCosts = []int64{1, 1, 1, 2, 2, 5, 40, 40}

// A call is one start that a worker was granted.
type call struct {
	worker       int
	tokens       int64
	asked, start time.Time
	transit      time.Duration // the round trip of its check, by which the start may be later than its owner has planned
}

// A fleet has workers that call a vendor, each as soon as its last call has started.
type fleet struct {
	key string

	mu      sync.Mutex // guards what follows
	nodes   []*process // that workers may call
	calls   []call
	stopped bool
}

// TestWorkersShareAVendor audits what workers are told, without a look into any store. Meanwhile their key is paused, and its
// owner restarts.
func TestWorkersShareAVendor(t *testing.T) {
	eachSeed(t, long.Form[uint64](1, 3), new(totals), func(c *cluster) {
		defer c.close()
		c.layout = layout{} // a minimum would leave the key without an owner
		for _, m := range c.machines {
			m.flags = flags{}
		}
		c.startReplicated()
		for _, l := range vendorLimits {
			c.addLimit(l.name, l.fields)
		}
		partition := c.rand.IntN(partitions)
		owner := c.pairs()[partition][0].owner
		f := &fleet{key: keyPerPartition(vendorLimits[0].name, "vendor-")[partition], nodes: c.running()}
		defer f.update(func() { f.stopped = true })
		for worker := range workerCosts {
			c.background.Go(func() { f.work(worker) })
		}
		c.play(3 * time.Second)

		const pause = 2 * time.Second
		asked := time.Now()
		if a := pick(c.rand, c.running()).check(node.Check{Limit: vendorLimits[0].name, Key: f.key, Pause: pause})[0]; !a.Paused {
			c.failf("a pause got %+v", a)
		}
		confirmed := time.Now()
		f.update(func() { f.nodes = slices.DeleteFunc(c.running(), func(p *process) bool { return p == owner }) })
		c.play(forwardTimeout)
		c.leave(owner)
		c.play(3 * time.Second)
		c.startAll()
		c.play(4 * time.Second)

		var calls []call
		f.update(func() { calls = slices.Clone(f.calls) })
		slices.SortFunc(calls, func(a, b call) int { return a.start.Compare(b.start) })
		c.auditStarts(calls)
		c.auditTurns(calls)
		for _, call := range calls {
			if call.asked.After(confirmed) && call.start.Before(asked.Add(pause)) {
				c.failf("worker %d starts %v after a pause of %v", call.worker, call.start.Sub(asked), pause)
			}
		}
	})
}

func (f *fleet) update(change func()) {
	f.mu.Lock()
	defer f.mu.Unlock()
	change()
}

// nextNode returns the node for a worker's next check, or nil at the end.
func (f *fleet) nextNode(turn int) *process {
	f.mu.Lock()
	defer f.mu.Unlock()
	if f.stopped {
		return nil
	}
	return f.nodes[turn%len(f.nodes)]
}

func (f *fleet) work(worker int) {
	for turn := worker; ; turn++ {
		p := f.nextNode(turn)
		if p == nil {
			return
		}
		next := call{worker: worker, tokens: workerCosts[worker], asked: time.Now()}
		var checks []node.Check
		for i, l := range vendorLimits {
			checks = append(checks, node.Check{Limit: l.name, Key: f.key, Cost: l.cost(next), MaxWait: time.Minute, Joint: i == 0})
		}
		a := p.check(checks...)[0]
		if !a.Allowed {
			time.Sleep(max(a.RetryAfter, stepEvery))
			continue
		}
		next.transit, next.start = time.Since(next.asked), time.Now().Add(a.Wait)
		f.update(func() { f.calls = append(f.calls, next) })
		time.Sleep(a.Wait)
	}
}

// auditStarts checks I2 for each limit, in every interval between two starts.
func (c *cluster) auditStarts(calls []call) {
	for _, l := range vendorLimits {
		for i, first := range calls {
			var cost int64
			var transit time.Duration
			for _, last := range calls[i:] {
				cost, transit = cost+l.cost(last), max(transit, last.transit)
				if length := last.start.Sub(first.start); time.Duration(cost-l.burst)*l.perToken > length+transit {
					c.failf("calls for %d of %s start within %v, from %v on", cost, l.name, length, first.start.Sub(c.begin))
				}
			}
		}
	}
}

// auditTurns checks that no worker starves, whatever its calls cost. If they are served in the order of their checks, all get
// the same number of starts, apart from the first burst and the last round.
func (c *cluster) auditTurns(calls []call) {
	starts := make([]int, len(workerCosts))
	for _, call := range calls {
		starts[call.worker]++
	}
	if least := slices.Min(starts); least < 4 || slices.Max(starts) > least+3 {
		c.failf("workers with the costs %v have got %v starts", workerCosts, starts)
	}
}
