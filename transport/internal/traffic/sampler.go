// Package traffic samples the checks of each limit, and predicts what other parameters would have denied.
//
//	node.Observer ── sampler.go ── each second ──> history.go ──> survey ──> estimate.go ──> suggest.go
//
// A load balancer spreads the checks of a key over all nodes, so all nodes have to watch the same keys. The hash of a key gives
// it a level: one key in 2^n has at least level n. But a sample by hash alone is a poor one if a few keys send most requests,
// since the result depends on whether it happens to have them. So each check also has a rank, the logarithm of how many checks of
// its key the node has seen lately, and it is kept if
//
//	level + rank >= threshold
//
// A quiet limit has the threshold 0, and keeps everything. If memory runs short the threshold rises. The sample then has all checks
// of a few keys, and all but the first checks of the busiest ones. A rank does not depend on the level, so the chance of each check
// to be kept is known, and estimate.go is unbiased even if nodes have different thresholds and ranks.
//
// Only hashes of keys are kept, and only in memory.
package traffic

import (
	"context"
	"math/bits"
	"slices"
	"sync"
	"time"

	"github.com/cespare/xxhash/v2"

	"github.com/tokenring/tokenring/node"
	"github.com/tokenring/tokenring/transport/internal/survey"
)

// MaxBytes is the most memory that the sample of one node takes.
const MaxBytes = 12 << 20

const (
	flushEvery    = time.Second
	halveEvery    = 5 * time.Minute // so that ranks follow the traffic
	surveyTimeout = 5 * time.Second
	// bytesPerBatchCell divides the budget for the size of a batch. Its cells and their index take a third of it at most, and
	// the history has the rest.
	bytesPerBatchCell = 512
)

// A Sampler samples the traffic of one node, and analyses that of all. Its methods may be called concurrently.
type Sampler struct {
	begin     time.Time // times are milliseconds since then, on the monotonic clock
	cluster   *survey.Cluster
	topic     *survey.Topic[request, reply]
	analysing chan struct{} // holds one while the samples of all nodes are in memory

	// Checks only take this lock, which guards the batch of the present second.
	mu     sync.Mutex
	counts *[1 << 16]uint32 // checks by some bits of the hash; keys that share a counter only get a higher rank
	limits map[string]*inflow
	last   *inflow
	cells  []batchCell
	index  map[uint64]int32 // of cells, by hash and rank
	most   int              // cells

	keeping sync.Mutex // guards history; it is taken before mu
	history history
	spare   []batchCell
}

// An inflow has the checks of one limit in the present batch.
type inflow struct {
	name        string
	seed        uint64
	threshold   uint8
	cells       int
	checks      int64
	first, last int64
}

// A batchCell has the checks of one key and rank.
type batchCell struct {
	of          *inflow
	hash        uint64
	first, last int64
	checks      uint32
	tokens      float32
	rank        uint8
}

func levelOf(hash uint64) uint8 { return uint8(bits.TrailingZeros32(uint32(hash))) }

// New returns a sampler that may take so many bytes, and registers it with the cluster.
func New(bytes int64, cluster *survey.Cluster) *Sampler {
	s := &Sampler{begin: time.Now(), cluster: cluster, analysing: make(chan struct{}, 1), limits: map[string]*inflow{}, index: map[uint64]int32{}}
	s.history.limits = map[string]*tiers{}
	s.SetBytes(bytes)
	s.topic = survey.Register(cluster, "traffic", surveyTimeout, s.export)
	return s
}

// SetBytes changes how much memory the sample may take.
func (s *Sampler) SetBytes(bytes int64) {
	s.keeping.Lock()
	defer s.keeping.Unlock()
	s.history.setBudget(bytes * 2 / 3)
	s.mu.Lock()
	defer s.mu.Unlock()
	s.most = int(max(bytes/bytesPerBatchCell, 1))
}

func (s *Sampler) now() int64 { return time.Since(s.begin).Milliseconds() }

// Answered samples the checks that have asked for tokens, whatever their answers.
func (s *Sampler) Answered(checks []node.Check, answers []node.Answer) {
	now := s.now()
	s.mu.Lock()
	defer s.mu.Unlock()
	for i := range answers {
		if a, cost := &answers[i], checks[i].Cost; cost > 0 && a.Err == nil {
			s.add(a.Limit, a.Key, cost, now)
		}
	}
}

func (s *Sampler) add(limit, key string, cost, now int64) {
	in := s.last
	if in == nil || in.name != limit {
		in = s.inflow(limit)
	}
	if in.checks++; in.checks == 1 {
		in.first, in.last = now, now
	}
	now = max(now, in.last) // another call may have read the clock later, and got the lock earlier
	in.last = now
	hash := xxhash.Sum64String(key) ^ in.seed
	count := &s.counts[hash>>48]
	*count++
	rank := uint8(bits.Len32(*count|1)-1) &^ 1 // each step begins another cell, so there are few
	if levelOf(hash)+rank < in.threshold {
		return
	}
	if at, known := s.index[hash^uint64(rank)]; known {
		c := &s.cells[at]
		c.checks, c.tokens, c.last = c.checks+1, c.tokens+float32(cost), now
		return
	}
	s.index[hash^uint64(rank)] = int32(len(s.cells))
	s.cells, in.cells = append(s.cells, batchCell{in, hash, now, now, 1, float32(cost), rank}), in.cells+1
	if len(s.cells) >= s.most {
		s.thinBatch()
	}
}

func (s *Sampler) inflow(limit string) *inflow {
	if s.last = s.limits[limit]; s.last == nil {
		s.last = &inflow{name: limit, seed: xxhash.Sum64String("limit " + limit)}
		s.limits[limit] = s.last
	}
	if s.counts == nil {
		s.counts = new([1 << 16]uint32)
	}
	return s.last
}

// thinBatch raises the thresholds of the limits with the most cells, until there is room.
func (s *Sampler) thinBatch() {
	for len(s.cells) > s.most*3/4 {
		largest := 0
		for _, in := range s.limits {
			largest = max(largest, in.cells)
		}
		for _, in := range s.limits {
			if in.cells > largest/2 {
				in.threshold++
			}
		}
		s.cells = slices.DeleteFunc(s.cells, func(c batchCell) bool {
			gone := levelOf(c.hash)+c.rank < c.of.threshold
			if gone {
				c.of.cells--
			}
			return gone
		})
	}
	clear(s.index)
	for at, c := range s.cells {
		s.index[c.hash^uint64(c.rank)] = int32(at)
	}
}

// Run moves the batch of each second to the history, until ctx ends.
func (s *Sampler) Run(ctx context.Context) {
	flush, halve := time.NewTicker(flushEvery), time.NewTicker(halveEvery)
	defer flush.Stop()
	defer halve.Stop()
	for {
		select {
		case <-ctx.Done():
			return
		case <-flush.C:
			s.keeping.Lock()
			s.flush()
			s.keeping.Unlock()
		case <-halve.C:
			s.age()
		}
	}
}

// flush moves the batch to the history. The caller holds keeping.
func (s *Sampler) flush() {
	batches := map[*inflow]*batch{}
	s.mu.Lock()
	cells := s.cells
	s.cells, s.spare, s.last = s.spare[:0], cells, nil
	clear(s.index)
	for name, in := range s.limits {
		if in.checks == 0 {
			delete(s.limits, name)
			continue
		}
		batches[in] = &batch{inflow: *in, cells: make([]*batchCell, 0, in.cells)}
		// What no tier would keep is not worth its place in the next batch.
		if len(cells) < s.most/4 && in.threshold > 0 {
			in.threshold--
		}
		in.threshold, in.cells, in.checks = max(in.threshold, s.history.lowestThreshold(name)), 0, 0
	}
	s.mu.Unlock()
	for i := range cells {
		b := batches[cells[i].of]
		b.cells = append(b.cells, &cells[i])
	}
	for _, b := range batches {
		s.history.add(b)
	}
	s.history.fit()
}

func (s *Sampler) age() {
	s.keeping.Lock()
	defer s.keeping.Unlock()
	s.history.expire(s.now())
	s.mu.Lock()
	defer s.mu.Unlock()
	for i := 0; s.counts != nil && i < len(s.counts); i++ {
		s.counts[i] /= 2
	}
}
