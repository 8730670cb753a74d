package peer

import (
	"context"
	"fmt"
	"slices"
	"time"

	"github.com/tokenring/tokenring/bucket"
	"github.com/tokenring/tokenring/node"
	peerv1 "github.com/tokenring/tokenring/proto/peer/v1"
)

// writeIDs adds the optional columns with the ids and periods of checks.
func writeIDs(w *peerv1.Checks, questions []question) {
	n, mixed := len(questions), false
	for i := range questions {
		t := &questions[i].take
		if t.Period != 0 {
			if w.Periods == nil {
				w.Periods = make([]int64, n)
			}
			w.Periods[i] = int64(t.Period)
		}
		if t.ID.Seq == 0 {
			continue
		}
		if w.Ids == nil {
			both := make([]uint64, n+1)
			w.Ids, w.Streams = both[:n], append(both[n:n], t.ID.Stream)
		}
		w.Ids[i], mixed = t.ID.Seq, mixed || t.ID.Stream != w.Streams[0]
	}
	if mixed { // the receiver was out for a while, and has got a new stream
		w.Streams = make([]uint64, n)
		for i := range questions {
			w.Streams[i] = questions[i].take.ID.Stream
		}
	}
}

func readIDs(w *peerv1.Checks, into []question) error {
	n, ids, streams, periods := len(into), len(w.GetIds()), len(w.GetStreams()), len(w.GetPeriods())
	if ids > 0 && (ids != n || streams != 1 && streams != n) || periods > 0 && periods != n {
		return fmt.Errorf("%d checks with %d ids, %d streams and %d periods: want one for each, or none", n, ids, streams, periods)
	}
	for i, seq := range w.GetIds() {
		if seq != 0 {
			into[i].take.ID = bucket.OpID{Stream: w.Streams[min(i, streams-1)], Seq: seq}
		}
	}
	for i, period := range w.GetPeriods() {
		into[i].take.Period = bucket.PeriodID(period)
	}
	return nil
}

// takeAtOlder is Take for a node that ignores ids. It keeps repeated operations from that node.
func (p *Pool) takeAtOlder(ctx context.Context, within time.Duration, to node.Peer, takes []bucket.Take, outs []bucket.Outcome) {
	first := slices.DeleteFunc(slices.Clone(takes), func(t bucket.Take) bool { return t.Repeat })
	got := make([]bucket.Outcome, len(first))
	if len(first) > 0 {
		p.Take(ctx, within, to, first, got)
	}
	for i := range takes {
		if takes[i].Repeat {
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

// Deduplicates makes the pool a [node.Deduplicator].
func (*Pool) Deduplicates() {}
