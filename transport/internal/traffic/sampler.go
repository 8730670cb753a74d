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
// A quiet limit has the threshold 0, and keeps everything. If memory runs short, or a second has too many keys, it rises. The sample then has all checks
// of a few keys, and all but the first checks of the busiest ones. A rank does not depend on the level, so the chance of each check
// to be kept is known, and estimate.go is unbiased even if nodes have different thresholds and ranks.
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
	ageEvery      = 5 * time.Minute // so that ranks follow the traffic
	surveyTimeout = 5 * time.Second
	mostLanes     = 4
	// bytesPerLaneCell divides the budget for the size of a lane. The CPU time of sampling grows with that size. All lanes
	// take far less than the third of the budget that the history leaves.
	bytesPerLaneCell = 2048
)

// A Sampler samples the traffic of one node, and analyses that of all. Its methods may be called concurrently.
type Sampler struct {
	begin     time.Time // times are milliseconds since then, on the monotonic clock
	cluster   *survey.Cluster
	topic     *survey.Topic[request, reply]
	analysing chan struct{} // holds one while the samples of all nodes are in memory

	parameters func(limit string) bucket.Limit

	ranks *ranks
	lanes []*lane
	// nearby hands out the lanes, mostly the same one to the same core. Checks that wrote to shared memory would take several times
	// as long to sample.
	nearby sync.Pool

	mu      sync.Mutex // guards history; it is taken before that of a lane
	history history
}

// New returns a sampler that may take so many bytes, and registers it with the cluster. Parameters returns those of a limit, whose
// kind its proposals get, or zero if it has none.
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

// Answered samples takes and charges, both allowed and denied ones, and refunds. Banned keys are left out, since no
// limit needs room for them. So are checks that a pause has denied: no parameters would have allowed them, and their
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

// isDeniedByPause reports whether a pause has kept a check from taking its tokens. A charge is counted in any case.
func isDeniedByPause(c *node.Check, a *node.Answer) bool { return a.Paused && !a.Allowed && !c.Charge }

// isPausedMultiLimitCheck reports whether the checks are the parts of one check, of which a pause has denied any. The node
// reports each multi-limit check in a call of its own.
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

// flush needs the lock.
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
