package gaps

import (
	"slices"
	"time"

	"github.com/tokenring/tokenring/node/internal/billing"
	"github.com/tokenring/tokenring/node/usage"
)

// This file connects the register with the billing history of quotas (billing.Book), which it sends and saves with its
// own data. It also tracks the time at which the cluster's records begin.

// Carry sets the billing history that is sent and saved with the register. Call it before any other method.
func (r *Register) Carry(b *billing.Book) { r.book = b }

// collectBook gives each changed billing history a new version of the register, so that it gets sent and saved.
func (r *Register) collectBook() {
	for _, name := range r.book.Changes() {
		r.version++
		r.bookChanged, r.historyChanged[name] = r.version, r.version
	}
}

// historiesAfter returns the histories that have changed after a version.
func (r *Register) historiesAfter(after Version) billing.Histories {
	if r.bookChanged <= after {
		return nil
	}
	return r.book.Export(func(name string) bool { return r.historyChanged[name] > after })
}

// factsToSend returns r.facts for a message, or nil if they need not be sent. It adds the usage that edits of limits have erased to
// the list of losses. Older releases ignore the billing history, and would otherwise call their reports complete.
func (r *Register) factsToSend(areDue, bookChanged bool) *facts {
	if !areDue && !bookChanged {
		return nil
	}
	erased := r.book.Erased()
	if !areDue && len(erased) == 0 {
		return nil
	}
	f := r.facts
	f.Omitted = slices.Clip(f.Omitted)
	for name, until := range erased {
		f.Omitted = append(f.Omitted, omission{Name: name, Reason: string(usage.NotKept), To: until, InBook: true})
	}
	return &f
}

// noteQuota adds a quota that another node has named to the billing history, since older releases send no history.
// created is the time of the last heartbeat before the quota existed, if that is known.
func (r *Register) noteQuota(name string, created int64) {
	existedBy := r.date()
	if created > minDate {
		existedBy = min(existedBy, created+int64(time.Second))
	}
	r.book.Created(name, existedBy)
}

// editGaps returns what a report may lack because of earlier definitions of its limit.
func (r *Register) editGaps(s usage.Scope) []usage.Interval {
	all := r.book.Gaps(s.Limit)
	g, created := r.discardOf(s.Limit), r.facts.Created[s.Limit]
	isDiscarded := s.Ended != 0 && g.To >= s.Ended && !r.isFuture(g.To)
	existed := created < s.Ended || r.isFuture(created)
	if isDiscarded && existed {
		all = append(all, r.show([]gap{g})...)
	}
	return all
}

// CountedSince returns the time at which the records of this cluster begin.
func (r *Register) CountedSince() int64 {
	if r.facts.Began == 0 {
		return r.firstRecord()
	}
	return max(r.facts.Began, r.facts.Wiped)
}

// firstRecord returns the earliest known time of counting: the start of the oldest process on record, or the timestamp
// of buckets that a release without a register has saved.
func (r *Register) firstRecord() int64 {
	first := earliest(r.self.Began, r.countedAt)
	for _, x := range r.runs {
		if hasComparedClock := x.Partitions > 0 || x.Stopped; hasComparedClock {
			first = min(first, x.Began)
		}
	}
	return first
}

// begin moves the start of the cluster's records back to the given time, unless that is 0. The start is stored in whole
// seconds, so that it stays the same when old processes are forgotten or clocks drift.
func (r *Register) begin(date int64) {
	date -= date % int64(time.Second)
	if date != 0 && (r.facts.Began == 0 || date < r.facts.Began) {
		r.facts.Began = date
		r.touchFacts()
	}
}

func (r *Register) wipe(date int64) {
	if date > r.facts.Wiped {
		r.facts.Wiped = date
		r.touchFacts()
	}
}
