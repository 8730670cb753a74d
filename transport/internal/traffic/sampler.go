// Package traffic samples the checks of each limit, and predicts what other parameters would have denied.
//
//	node.Observer ── lane.go ── each second ──> history.go ──> survey ──> sample.go ──> arrivals.go ──> replay.go ──> estimate.go ──> suggest.go
//
// A load balancer spreads the checks of a key over all nodes, so all nodes have to watch the same keys. The hash of a key gives
// it a level: one key in 2^n has at least level n. But a sample by hash alone is a poor one if a few keys send most requests,
// since the result depends on whether it happens to have them. So each check also has a rank, about the logarithm of how many checks of
// its key the node has seen lately, and it is kept if
//
//	level + rank >= threshold
//
// A quiet limit has the threshold 0, and keeps everything. The threshold rises if memory runs short, or if a second has too many keys.
// The sample then has all checks of a few keys, and all but the first checks of the busiest ones. Rank and level are independent, so
// each check's sampling probability is known, and estimate.go is unbiased even if nodes have different thresholds and ranks.
//
// Only hashes of keys are kept, and only in memory.
package traffic

import (
	"context"
	"runtime"
	"sync"
	"sync/atomic"
	"time"

	"github.com/tokenring/tokenring/bucket"
	"github.com/tokenring/tokenring/node"
	"github.com/tokenring/tokenring/transport/internal/survey"
)

// MaxBytes is the most memory that the sample of one node takes.
const MaxBytes = 12 << 20

const (
	flushEvery    = time.Second
	ageEvery      = 5 * time.Minute // how often the keys' check counts are halved, so that they reflect recent traffic
	surveyTimeout = 5 * time.Second
	mostLanes     = 4
	// Each shard (lane) of the buffer for the current second may have one entry per bytesPerLaneCell of the memory budget. Larger
	// shards cost more CPU time. Older samples get two thirds of the budget, and all shards need far less than the rest.
	bytesPerLaneCell = 2048
)

// A Sampler samples the traffic of one node, and analyses that of all. Its methods may be called concurrently.
type Sampler struct {
	begin     time.Time // the sampler's timestamps are milliseconds since begin, on the monotonic clock
	cluster   *survey.Cluster
	topic     *survey.Topic[request, reply]
	analysing chan struct{} // allows one analysis at a time, since it loads the samples of all nodes

	parameters func(limit string) bucket.Limit

	ranks *ranks
	lanes []*lane
	// nearby gives each CPU core mostly the same buffer shard from lanes. Sampling would take several times as long if
	// cores shared cache lines.
	nearby sync.Pool

	mu      sync.Mutex // guards history; locked before any lane.mu
	history history
}

// New returns a sampler with a memory budget in bytes, and registers it with the cluster. parameters returns the
// current parameters of a limit, or the zero value. Suggestions keep the kind of that limit.
func New(bytes int64, cluster *survey.Cluster, parameters func(limit string) bucket.Limit) *Sampler {
	s := &Sampler{begin: time.Now(), cluster: cluster, parameters: parameters, analysing: make(chan struct{}, 1), ranks: new(ranks)}
	for range min(runtime.GOMAXPROCS(0), mostLanes) {
		s.lanes = append(s.lanes, newLane(s.ranks))
	}
	var next atomic.Uint32
	s.nearby.New = func() any { return s.lanes[next.Add(1)%uint32(len(s.lanes))] }
	s.history.limits = map[string]*tiers{}
	s.SetBytes(bytes)
	s.topic = survey.Register(cluster, "traffic", surveyTimeout, s.export)
	return s
}

// SetBytes changes how much memory the sample may take.
func (s *Sampler) SetBytes(bytes int64) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.history.setBudget(bytes * 2 / 3)
	for _, l := range s.lanes {
		l.mu.Lock()
		l.most = int(max(bytes/bytesPerLaneCell, 1))
		l.mu.Unlock()
	}
}

func (s *Sampler) now() int64 { return time.Since(s.begin).Milliseconds() }

// Answered samples the checks that request or refund tokens, whether allowed or denied. Banned keys are left out, since
// no limit needs room for them. So are checks that a pause has denied: no parameters would have allowed them, and their
// callers repeat them after the pause.
func (s *Sampler) Answered(checks []node.Check, answers []node.Answer) {
	if isPausedMultiLimitCheck(checks, answers) {
		return
	}
	l, now := s.nearby.Get().(*lane), s.now()
	defer s.nearby.Put(l)
	l.mu.Lock()
	defer l.mu.Unlock()
	for done := 0; done < len(answers); {
		done += l.addFirst(checks[done:], answers[done:], now)
	}
}

// isDeniedByPause reports whether a check took no tokens because its key is paused. A charge takes its tokens even then.
func isDeniedByPause(c *node.Check, a *node.Answer) bool { return a.Paused && !a.Allowed && !c.Charge }

// isPausedMultiLimitCheck reports whether checks form one multi-limit check that was denied because one of its keys is
// paused. The node passes each multi-limit check to Answered separately, so checks has nothing else.
func isPausedMultiLimitCheck(checks []node.Check, answers []node.Answer) bool {
	if len(checks) == 0 || !checks[0].Joint {
		return false
	}
	for i := range answers {
		if isDeniedByPause(&checks[i], &answers[i]) {
			return true
		}
	}
	return false
}

// Run moves the checks of each second to the history, until ctx ends.
func (s *Sampler) Run(ctx context.Context) {
	flush, age := time.NewTicker(flushEvery), time.NewTicker(ageEvery)
	defer flush.Stop()
	defer age.Stop()
	for {
		select {
		case <-ctx.Done():
			return
		case <-flush.C:
			s.mu.Lock()
			s.flush()
			s.mu.Unlock()
		case <-age.C:
			s.ranks.halve()
			s.mu.Lock()
			s.history.expire(s.now())
			s.mu.Unlock()
		}
	}
}

// flush moves the buffered checks to the long-term sample, s.history. The caller holds s.mu.
func (s *Sampler) flush() {
	batches := map[string]*batch{}
	for _, l := range s.lanes {
		l.drain(batches, s.history.lowestThreshold)
	}
	for name, b := range batches {
		s.history.add(name, b)
	}
	s.history.fit()
}
