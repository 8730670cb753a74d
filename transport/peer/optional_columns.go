package peer

import (
	"context"
	"fmt"
	"slices"
	"time"

	"github.com/tokenring/tokenring/bucket"
	"github.com/tokenring/tokenring/node"
	"github.com/tokenring/tokenring/node/protocol"
	peerv1 "github.com/tokenring/tokenring/proto/peer/v1"
	"github.com/tokenring/tokenring/ring"
)

// writeOptionalColumns adds the fields that most checks lack, each as an array with one element per check: operation ids, periods,
// ages, dry-run costs, longest waits, pauses and partitions.
func writeOptionalColumns(w *peerv1.Checks, requests []checkRequest) {
	n, mixed := len(requests), false
	for i := range requests {
		t := &requests[i].take
		setOptional(&w.Periods, n, i, int64(t.Period))
		setOptional(&w.AgesNs, n, i, int64(t.Age))
		setOptional(&w.DryCosts, n, i, t.DryCost)
		setOptional(&w.MaxWaitsNs, n, i, int64(t.MaxWait))
		setOptional(&w.PausesNs, n, i, int64(t.Pause))
		if t.Colocated {
			setOptional(&w.Partitions, n, i, int64(t.Partition)+1)
		}
		if t.ID.Seq == 0 {
			continue
		}
		if len(w.Ids) == 0 {
			w.Ids, w.Streams = append(w.Ids, make([]uint64, n)...), append(w.Streams, t.ID.Stream)
		}
		w.Ids[i], mixed = t.ID.Seq, mixed || t.ID.Stream != w.Streams[0]
	}
	if mixed { // operation ids normally share one ID.Stream, which is sent once. These do not, as after the receiver was unreachable
		w.Streams = make([]uint64, n)
		for i := range requests {
			w.Streams[i] = requests[i].take.ID.Stream
		}
	}
}

// setOptional sets element i of a column of n values. The column stays empty, and so is not sent, while all values are 0.
func setOptional(column *[]int64, n, i int, value int64) {
	if value == 0 {
		return
	}
	if len(*column) == 0 {
		*column = append(*column, make([]int64, n)...)
	}
	(*column)[i] = value
}

func readOptionalColumns(w *peerv1.Checks, into []checkRequest) error {
	n := len(into)
	ids := len(w.GetIds())
	streams := len(w.GetStreams())
	if ids > 0 && (ids != n || streams != 1 && streams != n) {
		return fmt.Errorf("%d checks with %d ids and %d streams: expected one for each, or none", n, ids, streams)
	}
	for _, column := range [...][]int64{w.GetPeriods(), w.GetAgesNs(), w.GetDryCosts(), w.GetMaxWaitsNs(), w.GetPausesNs(), w.GetPartitions()} {
		if len(column) > 0 && len(column) != n {
			return fmt.Errorf("%d checks with an optional column of %d rows: expected one for each, or none", n, len(column))
		}
	}
	for i, seq := range w.GetIds() {
		if seq != 0 {
			into[i].take.ID = bucket.OpID{Stream: w.Streams[min(i, streams-1)], Seq: seq}
		}
	}
	for i, period := range w.GetPeriods() {
		into[i].take.Period = bucket.PeriodID(period)
	}
	for i, age := range w.GetAgesNs() {
		into[i].take.Age = time.Duration(age)
	}
	for i, cost := range w.GetDryCosts() {
		if t := &into[i].take; t.Op() == bucket.OpPeek {
			t.DryCost = min(max(cost, 0), bucket.MaxCost)
		}
	}
	for i, wait := range w.GetMaxWaitsNs() {
		into[i].take.MaxWait = min(max(time.Duration(wait), 0), bucket.LongestWait)
	}
	for i, pause := range w.GetPausesNs() {
		if t := &into[i].take; t.Op() == bucket.OpPeek && t.DryCost == 0 {
			t.Pause = min(max(time.Duration(pause), 0), bucket.LongestWait)
		}
	}
	for i, next := range w.GetPartitions() {
		if next < 0 || next > ring.Partitions {
			return fmt.Errorf("partition %d of a check: expected one below %d", next-1, ring.Partitions)
		}
		if next > 0 {
			into[i].take.Partition, into[i].take.Colocated = int(next-1), true
		}
	}
	return nil
}

// misreads returns a predicate for the takes that a peer is too old to handle. A peer without operation ids would count a retry
// twice. One that does not know cancellations would treat one as a peek and allow it. The sender would mistake that for proof that
// the cancelled take had counted.
func (p *Pool) misreads(to node.Peer) func(bucket.Take) bool {
	version := p.speech(to.Boot).Version
	return func(t bucket.Take) bool {
		return t.Repeat && version < protocol.Ledgers || t.Cancel && version < protocol.Cancellations
	}
}

// takeAtOlder is Take for a peer that would misread some of the takes. Those are not sent, and fail with node.ErrNoIDs.
func (p *Pool) takeAtOlder(ctx context.Context, within time.Duration, to node.Peer, takes []bucket.Take, outs []bucket.Outcome) {
	misread := p.misreads(to)
	first := slices.DeleteFunc(slices.Clone(takes), misread)
	got := make([]bucket.Outcome, len(first))
	if len(first) > 0 {
		p.Take(ctx, within, to, first, got)
	}
	for i := range takes {
		if misread(takes[i]) {
			outs[i] = bucket.Outcome{Err: node.ErrNoIDs}
		} else {
			outs[i], got = got[0], got[1:]
		}
	}
}

func anyRepeat(takes []bucket.Take) bool {
	for i := range takes {
		if takes[i].Repeat {
			return true
		}
	}
	return false
}

// Deduplicates marks the pool as a [node.Deduplicator]: a retried operation with an id is applied only once.
func (*Pool) Deduplicates() {}
