package node

import (
	"context"
	"slices"
	"sync"
	"time"

	"github.com/tokenring/tokenring/node/internal/dedup"
)

// This file keeps the notices whose owners have not responded, and sends them again.

const (
	mostWaiting = 10_000 // notices that wait for their owners
	mostRetried = 512    // at a time, so that a slow owner does not get slower
)

// retryNotices sends the notices that wait, and gives up on old ones, or on all if it is the last time.
func (n *Node) retryNotices(ctx context.Context, last bool) {
	most := mostRetried
	if last {
		most = mostWaiting
	}
	all := n.waiting.withdraw(most)
	if len(all) == 0 {
		return
	}
	left := n.swapMarks(ctx, all, func() time.Duration { return n.config.Budget })
	n.waiting.add(slices.DeleteFunc(left, func(c *notice) bool {
		givesUp := last || time.Since(c.begin) > dedup.DoubtFor
		if givesUp && c.inDoubt {
			due, _ := c.due()
			n.report(c, due)
		}
		return givesUp
	}))
}

// waitingNotices are those whose owners have not responded. One for each bucket is enough, since its swap also reads the level.
type waitingNotices struct {
	mu  sync.Mutex // guards all
	all map[bucketID]*notice
}

func (w *waitingNotices) add(more []*notice) {
	if len(more) == 0 {
		return
	}
	w.mu.Lock()
	defer w.mu.Unlock()
	if w.all == nil {
		w.all = map[bucketID]*notice{}
	}
	for _, c := range more {
		id := bucketID{c.peek.Name, c.peek.Key}
		switch before := w.all[id]; {
		case before == nil && len(w.all) < mostWaiting, before != nil && len(before.levels) == 0:
			w.all[id] = c
		case before != nil && before.continuesWith(c):
			before.inDoubt = before.inDoubt || c.inDoubt
			if at := slices.IndexFunc(c.levels, isDenial); at >= 0 && !slices.ContainsFunc(before.levels, isDenial) {
				before.levels = append(before.levels, c.levels[at]) // no peek would show it
			}
		}
	}
}

func (w *waitingNotices) withdraw(most int) (some []*notice) {
	w.mu.Lock()
	defer w.mu.Unlock()
	for id, c := range w.all {
		if len(some) == most {
			return some
		}
		some = append(some, c)
		delete(w.all, id)
	}
	w.all = nil // a map does not shrink
	return some
}
