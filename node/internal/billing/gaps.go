package billing

import (
	"cmp"
	"fmt"
	"time"

	"github.com/cespare/xxhash/v2"

	"github.com/tokenring/tokenring/node/limits"
	"github.com/tokenring/tokenring/node/usage"
)

// id returns the id by which operators accept the loss of usage that e's definition has caused. It is the same on all nodes.
func (e *era) id(name string) string {
	subject := fmt.Sprintln(name, e.billing.Quota.Kind(), e.billing.Keep(), e.billing.Secret, e.billing.ColocateWith, e.Round)
	return fmt.Sprintf("%010x", xxhash.Sum64String(subject)>>24)
}

// interval returns the entry by which usage reports show that checks may be missing because of e's definition.
func (e *era) interval(name string, from, to int64) usage.Interval {
	in := usage.Interval{Reason: usage.NotKept, From: from, To: to, ID: e.id(name)}
	if a := e.Accepted; e.isCovered() {
		in.Accepted = usage.Acceptance{At: a.At, By: a.By, Reason: a.Reason}
	}
	return in
}

// watchOf returns the tracker of a limit's current definition, or an empty one if the limit is deleted.
func (b *Book) watchOf(name string) *watch {
	return cmp.Or(b.current.Load().watches[name], &watch{name: name})
}

// Gaps returns what the reports of a limit may lack because of edits and resets.
func (b *Book) Gaps(name string) (all []usage.Interval) {
	b.mu.Lock()
	defer b.mu.Unlock()
	now := b.follow()
	h, w := b.histories[name], b.watchOf(name)
	if h == nil {
		return nil
	}
	for _, e := range h.Eras {
		if v := h.judge(e, w, now); v.to != 0 {
			all = append(all, e.interval(name, v.from, v.to))
		}
	}
	for _, e := range h.otherSources(w, now) {
		all = append(all, sourceGap(e, w, now).Interval)
	}
	all = append(all, h.erasureGaps(w)...)
	for _, r := range h.Resets {
		accepted := usage.Acceptance{At: r.At, By: r.By, Reason: "a key was reset"}
		all = append(all, usage.Interval{Reason: usage.NotKept, From: r.Period, To: r.At, Accepted: accepted})
	}
	return all
}

// Erased returns, by limit, up to which time checks under a conflicting definition have erased billed usage. Losses that
// an operator has accepted are left out. Unlike Gaps, it does not depend on the limits of this node.
func (b *Book) Erased() map[string]int64 {
	b.mu.Lock()
	defer b.mu.Unlock()
	now, until := b.now().UnixNano(), map[string]int64{}
	for name, h := range b.histories {
		for _, e := range h.Eras {
			if v := h.judge(e, b.watchOf(name), now); v.erasedUntil != 0 {
				until[name] = max(until[name], v.erasedUntil)
			}
		}
	}
	return until
}

// AtRisk returns a gap for each earlier definition whose billed usage the current limits do not keep. That includes
// limits that no longer have reports, such as deleted ones.
func (b *Book) AtRisk() (all []usage.OpenGap) {
	b.mu.Lock()
	defer b.mu.Unlock()
	now := b.follow()
	for name, h := range b.histories {
		w := b.watchOf(name)
		for _, e := range h.Eras {
			if v := h.judge(e, w, now); v.risk != noConflict {
				all = append(all, h.explain(e, w, v.risk, now))
			}
		}
		for _, e := range h.otherSources(w, now) {
			if !e.isCovered() {
				all = append(all, sourceGap(e, w, now))
			}
		}
	}
	return all
}

// explain returns the gap, with message and remedy, for billed usage that a change of the given field puts at risk.
func (h *History) explain(e *era, w *watch, field conflict, now int64) usage.OpenGap {
	change := "has another " + string(field)
	switch {
	case w.since == 0:
		change = "is deleted"
	case field == otherPeriod:
		change = "has another kind or period"
	case field == shorterKeep:
		change = "has lost or shortened its keep_usage"
	}
	begin, _ := e.billing.Quota.Period(time.Unix(0, e.Last))
	g := usage.OpenGap{
		Interval: e.interval(w.name, begin.UnixNano(), now),
		Limits:   []string{w.name},
		Message:  fmt.Sprintf("usage that was billed as %s, keep_usage %s, is not kept, since the limit %s", e.Terms.String(), e.Terms.Extras.Terms().KeepUsage, change),
		Remedy:   "If that is a mistake, restore the limit now: each check and the end of the period can erase usage. Otherwise accept the gap.",
	}
	if own := h.find(w.billing); own != nil && own.isBilled(now) && own.First < e.First {
		g.Message = "usage may have been erased by checks under other terms: " + e.Terms.String() + ", keep_usage " + e.Terms.Extras.Terms().KeepUsage
		g.Remedy = "Make sure that all nodes have the intended limit, and accept the gap."
	}
	return g
}

// IsAtRisk reports whether the current definition of a limit would lose its billed usage. Idle buckets must not adopt
// it then, so that undoing the edit still saves their usage.
func (b *Book) IsAtRisk(name string) bool {
	b.mu.Lock()
	defer b.mu.Unlock()
	now := b.follow()
	h := b.histories[name]
	isAtRisk := func(e *era) bool { return h.judge(e, b.watchOf(name), now).risk != noConflict }
	if e := h.protected(now); e != nil && !isAtRisk(e) {
		return false
	}
	return h.has(isAtRisk)
}

// Accept records that an operator accepts the gap with an id, and returns it. It reports false if the book has no such gap.
func (b *Book) Accept(id, by, reason string) (usage.Interval, bool) {
	b.mu.Lock()
	defer b.mu.Unlock()
	now := b.follow()
	for name, h := range b.histories {
		for _, e := range h.Eras {
			if e.billing != b.watchOf(name).billing && e.id(name) == id {
				b.add(name, e.accepted(by, reason, now), now)
				return e.interval(name, 0, min(e.Last, now)), true
			}
		}
		w := b.watchOf(name)
		for _, e := range h.otherSources(w, now) {
			if sourceGap(e, w, now).ID == id {
				b.addSource(name, e.accepted(by, reason, now))
				return sourceGap(e, w, now).Interval, true
			}
		}
	}
	return usage.Interval{}, false
}

// acceptSlack is how far into the future an operator's acceptance of lost usage reaches. A command saves the acceptance
// before it edits the limit, so the old definition stays in force a little longer.
const acceptSlack = int64(5 * time.Second)

// isCovered reports whether an operator's acceptance covers the whole era. It does not if a node has switched to the
// era's definition since, even within acceptSlack.
func (e *era) isCovered() bool {
	return e.Last <= e.Accepted.Covers && e.Adopted <= e.Accepted.Covers-acceptSlack
}

// accepted returns a copy of the era that an operator's acceptance covers.
func (e era) accepted(by, reason string, now int64) *era {
	if !e.isCovered() {
		e.Accepted = acceptance{At: now, Covers: max(e.Last, now) + acceptSlack, By: by, Reason: reason}
	}
	return &e
}

// FoundStrays records that a report has found buckets left behind by an edit of secret or colocate_with, which an older
// release has made without recording it. It adds a placeholder era, so that the gap can be listed and accepted.
func (b *Book) FoundStrays(name string) {
	b.mu.Lock()
	defer b.mu.Unlock()
	now := b.follow()
	w := b.watchOf(name)
	other := limits.Terms{Quota: w.terms.Quota, Secret: !w.terms.Secret} // any definition that stores keys differently will do
	b.add(name, &era{billing: other.Billing(), Terms: other, First: now, Last: now}, now)
}

// RecordReset makes the reports of a limit's current period show that a key was reset, as a gap that is already
// accepted. Call it before billed usage is reset.
func (b *Book) RecordReset(name, by string) error {
	b.mu.Lock()
	now := b.follow()
	quota := b.watchOf(name).billing.Quota
	if e := b.histories[name].protected(now); e != nil {
		quota = e.billing.Quota
	}
	r := reset{At: now, By: by}
	if quota.IsQuota() {
		begin, _ := quota.Period(time.Unix(0, now))
		r.Period = begin.UnixNano()
	}
	b.addReset(name, r)
	b.mu.Unlock()
	return b.Publish()
}
