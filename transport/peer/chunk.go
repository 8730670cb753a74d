package peer

import (
	"errors"
	"fmt"
	"math"
	"slices"

	"github.com/tokenring/tokenring/bucket"
	"github.com/tokenring/tokenring/node/ownership"
	"github.com/tokenring/tokenring/node/replication"
	peerv1 "github.com/tokenring/tokenring/proto/peer/v1"
)

func chunksToWire(chunks []replication.Chunk) *peerv1.Chunks {
	n, states := len(chunks), 0
	parts := make([]ownership.Holding, n)
	for i := range chunks {
		parts[i] = ownership.Holding{Partition: chunks[i].Partition, Epoch: chunks[i].Epoch}
		states += len(chunks[i].States)
	}
	w := &peerv1.Chunks{
		Parts: holdingsToWire(parts), Forks: forksToWire(chunks), Kinds: make([]uint32, n), Seqs: make([]uint64, n),
		Starts: make([]bool, n), Ends: make([]bool, n), Numbers: make([]uint64, n), Sizes: make([]uint32, n),
		Deficits: make([]uint64, 0, states),
	}
	buckets := newBucketsWriter(states)
	for i := range chunks {
		c := &chunks[i]
		w.Kinds[i], w.Seqs[i], w.Numbers[i] = uint32(c.Kind), c.Seq, c.Number
		w.Starts[i], w.Ends[i], w.Sizes[i] = c.Start, c.End, uint32(len(c.States))
		if c.InOrder {
			w.InOrder = append(w.InOrder, uint32(i))
		}
		for j := range c.States {
			s := &c.States[j]
			if s.Gone {
				w.Gone = append(w.Gone, uint32(len(w.Deficits)))
			}
			buckets.add(ruleOf(s), s.Key)
			if s.Common > 0 && w.Commons == nil {
				w.Commons = make([]uint64, len(w.Deficits), states)
			}
			if w.Commons != nil {
				w.Commons = append(w.Commons, uint64(s.Common))
			}
			w.Details = appendDetail(s, len(w.Deficits), w.Details)
			w.Deficits = append(w.Deficits, deficitToWire(s))
		}
	}
	w.Buckets = buckets.wire
	return w
}

// deficitToWire returns a bucket's deficit (how far it is below full), or 0 for a concurrency limit or a window, whose usage the
// receiver counts from the leases. A v0.1.0 node, which may join after such a limit was deleted, would read that usage as tokens.
func deficitToWire(s *bucket.State) uint64 {
	if s.Limit.HasLeases() {
		return 0
	}
	return uint64(s.Deficit)
}

// forksToWire encodes each chunk's Fork, an epoch that older nodes need for merging. It returns nil if none is set, as is usual.
func forksToWire(chunks []replication.Chunk) *peerv1.Holdings {
	if !slices.ContainsFunc(chunks, func(c replication.Chunk) bool { return c.Fork != ownership.Epoch{} }) {
		return nil
	}
	forks := make([]ownership.Holding, len(chunks))
	for i := range chunks {
		forks[i] = ownership.Holding{Partition: chunks[i].Partition, Epoch: chunks[i].Fork}
	}
	return holdingsToWire(forks)
}

func chunksFromWire(w *peerv1.Chunks) ([]replication.Chunk, error) {
	var r reader
	parts := r.holdings(w.GetParts())
	n := len(parts)
	forks := make([]ownership.Epoch, n)
	if w.GetForks() != nil {
		forks = r.epochs(parts, w.GetForks())
	}
	states, err := statesFromWire(w)
	switch {
	case r.err != nil:
		return nil, r.err
	case err != nil:
		return nil, fmt.Errorf("read chunks: %w", err)
	case n == 0:
		return nil, errors.New("read chunks: the message has no chunks")
	case len(w.GetKinds()) != n || len(w.GetSeqs()) != n || len(w.GetStarts()) != n || len(w.GetEnds()) != n ||
		len(w.GetNumbers()) != n || len(w.GetSizes()) != n:
		return nil, errors.New("read chunks: the columns differ in length")
	}
	chunks := make([]replication.Chunk, n)
	for i, part := range parts {
		size := w.Sizes[i]
		switch {
		case w.Kinds[i] > uint32(replication.Based):
			return nil, fmt.Errorf("read chunks: kind %d is not known", w.Kinds[i])
		case !below(size, len(states)+1):
			return nil, fmt.Errorf("read chunks: a chunk of %d buckets, but only %d are left", size, len(states))
		}
		chunks[i] = replication.Chunk{
			Kind: replication.ChunkKind(w.Kinds[i]), Partition: part.Partition, Epoch: part.Epoch,
			Seq: w.Seqs[i], Start: w.Starts[i], End: w.Ends[i], Number: w.Numbers[i], Fork: forks[i], States: states[:size:size],
		}
		states = states[size:]
	}
	if len(states) > 0 {
		return nil, fmt.Errorf("read chunks: %d buckets belong to no chunk", len(states))
	}
	for _, i := range w.GetInOrder() {
		if !below(i, n) {
			return nil, fmt.Errorf("read chunks: chunk %d of %d is in order", i, n)
		}
		chunks[i].InOrder = true
	}
	return chunks, nil
}

func statesFromWire(w *peerv1.Chunks) ([]bucket.State, error) {
	buckets, err := readBuckets(w.GetBuckets())
	if err != nil {
		return nil, err
	}
	if len(w.GetDeficits()) != len(buckets.ruleIndexes) {
		return nil, fmt.Errorf("columns of %d buckets and %d deficits differ", len(buckets.ruleIndexes), len(w.GetDeficits()))
	}
	if n := len(w.GetCommons()); n != 0 && n != len(buckets.ruleIndexes) {
		return nil, fmt.Errorf("columns of %d buckets and %d commons differ", len(buckets.ruleIndexes), n)
	}
	states := make([]bucket.State, len(w.GetDeficits()))
	for i, deficit := range w.GetDeficits() {
		r, key, err := buckets.next()
		if err != nil {
			return nil, err
		}
		if deficit > math.MaxInt64 {
			return nil, fmt.Errorf("a deficit of %d units is out of range", deficit)
		}
		states[i] = r.state(key, int64(deficit))
	}
	for i, common := range w.GetCommons() {
		if common > uint64(states[i].Deficit) {
			return nil, fmt.Errorf("%d common units in a deficit of %d", common, states[i].Deficit)
		}
		states[i].Common = int64(common)
	}
	for _, at := range w.GetGone() {
		if !below(at, len(states)) {
			return nil, fmt.Errorf("position %d of a dropped bucket: expected one below %d", at, len(states))
		}
		states[at].Gone = true
	}
	return states, readDetails(w.GetDetails(), states)
}

func epochToWire(e ownership.Epoch) *peerv1.Epoch {
	return &peerv1.Epoch{Counter: e.Counter, Boot: e.Boot}
}

// epochFromWire refuses a counter above maxCounter. Near the end of its range a counter would wrap around, so
// that the next epoch would count as an older one, and the partition could never move again.
func epochFromWire(counter, boot uint64) (ownership.Epoch, error) {
	if counter > maxCounter {
		return ownership.Epoch{}, fmt.Errorf("counter %d of an epoch is out of range: expected at most %d", counter, uint64(maxCounter))
	}
	return ownership.Epoch{Counter: counter, Boot: boot}, nil
}
