package bucket

import (
	"time"

	"github.com/tokenring/tokenring/bucket/internal/algo"
	"github.com/tokenring/tokenring/bucket/internal/calendar"
)

// apply applies the operation t to the bucket at position i, and returns by how many bytes the bucket has grown. A
// token bucket without options takes a fast path. The caller holds the lock.
func (s *shard) apply(i int, t *Take, now calendar.Moment, o *Outcome) (grown int64) {
	b := &s.entries[i]
	isPlainOp := t.Cost >= 0 && t.DryCost == 0 && t.Pause == 0
	if !isPlainOp || !b.IsPlain((*algo.Limit)(&t.Limit), t.Version, s.writer) {
		return s.applyRequest(i, t, 0, now, o)
	}
	changed := b.TakePlain(t.Cost, t.Charge, now.Mono, (*algo.Decision)(&o.Decision))
	if changed && s.tracked&^trackLog != 0 { // only replicas need the change: a plain rate is never logged to disk
		s.commit(i, &levelChange, now.Mono)
	}
	return 0
}

// levelChange says that only a bucket's token count has changed. It is never modified, and saves the fast path from
// building a Change for each check.
var levelChange = algo.Change{Scope: algo.LevelChanged}

// applyRequest is the general path of apply, for every kind of limit and operation. start is the minimum wait that
// another limit of the same check imposes on the caller, or 0.
func (s *shard) applyRequest(i int, t *Take, start time.Duration, now calendar.Moment, o *Outcome) (grown int64) {
	req := t.request()
	req.Start = start
	req.Writer = s.writer
	if req.Op == algo.OpRelease {
		req.Strays = s.account.store.strays
	}
	b := &s.entries[i]
	before := b.footprint()
	erased := s.account.store.eraseBefore(&b.Cell, t.Limit, t.Version, now)
	r, c := b.Apply(req, now)
	swapped := t.Swap != nil && t.Swap.Period == PeriodID(r.Period) && b.SwapNotice(r.End, t.Swap.From, t.Swap.To, now)
	if swapped || erased {
		c.Scope = algo.AllChanged
	}
	o.set(t, &r, b.Rule.Value().Tiers)
	o.Notice.Swapped = swapped
	o.Redeemable = t.ID.Seq != 0 && !r.Redeemed && b.HasCredit()
	s.commit(i, &c, now.Mono)
	return s.accountChange(before, b.footprint())
}

// transform calls f to change the bucket at position i, then commits the change and updates the memory counters.
func (s *shard) transform(i int, now calendar.Moment, f func(*entry, calendar.Moment) algo.Change) {
	b := &s.entries[i]
	before := b.footprint()
	c := f(b, now)
	s.commit(i, &c, now.Mono)
	s.accountChange(before, b.footprint())
}

// commit queues a change of the bucket at position i for the partition's replicas and for the log on disk. The caller
// holds the lock.
func (s *shard) commit(i int, c *algo.Change, now int64) {
	if c.Scope == algo.Unchanged {
		return
	}
	if s.tracked&trackJournal != 0 {
		s.journalChange(i, c, now)
	}
	if s.tracked&trackByKey != 0 {
		s.queueChange(i, now)
	}
	if s.tracked&trackLog != 0 {
		s.markUnsaved(i)
	}
}
