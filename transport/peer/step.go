package peer

import (
	"errors"
	"fmt"
	"math"

	"github.com/tokenring/tokenring/bucket"
	"github.com/tokenring/tokenring/node/replication"
	peerv1 "github.com/tokenring/tokenring/proto/peer/v1"
	"github.com/tokenring/tokenring/ring"
)

func stepsToWire(s *bucket.Steps) *peerv1.Steps {
	n := len(s.All)
	w := &peerv1.Steps{
		Partitions: make([]uint32, n), Positions: make([]uint32, n), Kinds: make([]byte, n), Deficits: make([]uint64, n), Seq: s.Seq,
		Stamps: s.Stamps,
	}
	for i, t := range s.All {
		w.Partitions[i], w.Positions[i] = uint32(t.Partition), uint32(t.Position())
		w.Kinds[i], w.Deficits[i] = byte(t.Kind()), uint64(t.Deficit)
	}
	if len(s.Put) > 0 {
		buckets := newBucketsWriter(len(s.Put))
		for i := range s.Put {
			b := &s.Put[i]
			buckets.add(ruleOf(b), b.Key)
			w.Details = appendDetail(b, i, w.Details)
		}
		w.Put = buckets.wire
	}
	for i := range s.Leased {
		w.Leases = append(w.Leases, s.Leased[i][:]...)
	}
	return w
}

func stepsFromWire(w *peerv1.Steps) (*bucket.Steps, error) {
	n := len(w.GetPartitions())
	if n > maxBuckets {
		return nil, fmt.Errorf("read steps: %d steps: expected at most %d", n, maxBuckets)
	}
	if len(w.GetPositions()) != n || len(w.GetKinds()) != n || len(w.GetDeficits()) != n {
		return nil, errors.New("read steps: the columns differ in length")
	}
	s := &bucket.Steps{All: make([]bucket.Step, n), Seq: w.GetSeq(), Stamps: w.GetStamps()}
	put, leased := 0, 0
	for i, partition := range w.Partitions {
		kind := bucket.StepKind(w.Kinds[i])
		if partition >= ring.Partitions || w.Positions[i] > bucket.MaxPosition || kind > bucket.Leased || w.Deficits[i] > math.MaxInt64 {
			return nil, fmt.Errorf("read steps: step %d of partition %d, position %d, kind %d and deficit %d is not valid",
				i, partition, w.Positions[i], kind, w.Deficits[i])
		}
		switch kind {
		case bucket.Put:
			put++
		case bucket.Leased:
			leased++
		}
		s.All[i] = bucket.NewStep(int(partition), int(w.Positions[i]), kind, int64(w.Deficits[i]))
	}
	buckets, err := readBuckets(w.GetPut())
	if err != nil {
		return nil, fmt.Errorf("read steps: %w", err)
	}
	if len(buckets.ruleIndexes) != put {
		return nil, fmt.Errorf("read steps: %d buckets for %d steps", len(buckets.ruleIndexes), put)
	}
	for range put {
		r, key, err := buckets.next()
		if err != nil {
			return nil, fmt.Errorf("read steps: %w", err)
		}
		s.Put = append(s.Put, r.state(key, 0))
	}
	if s.Leased, err = readLeaseIDs(w.GetLeases(), leased); err == nil {
		err = readDetails(w.GetDetails(), s.Put)
	}
	if err != nil {
		return nil, fmt.Errorf("read steps: %w", err)
	}
	return s, nil
}

func heardToWire(h replication.Heard) *peerv1.Heard {
	return &peerv1.Heard{Count: h.Notes, Lost: partitionsToWire(h.Lost), Incomplete: partitionsToWire(h.Incomplete), Crowded: h.Crowded, Unsaved: h.Unsaved}
}

func heardFromWire(w *peerv1.Heard) (replication.Heard, error) {
	var r reader
	h := replication.Heard{Notes: w.GetCount(), Lost: r.partitions(w.GetLost()), Incomplete: r.partitions(w.GetIncomplete())}
	h.Crowded, h.Unsaved = w.GetCrowded(), w.GetUnsaved()
	return h, r.err
}
