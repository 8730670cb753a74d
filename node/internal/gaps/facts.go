package gaps

import (
	"cmp"
	"math"
	"slices"
	"sort"
	"time"

	"github.com/tokenring/tokenring/bucket"
	"github.com/tokenring/tokenring/node/internal/clocks"
	"github.com/tokenring/tokenring/node/usage"
)

// facts are the register's data that belong to no single process, such as permanent losses of usage and accepted gaps.
type facts struct {
	// Omitted has the known losses of usage, sorted by From. Those of one limit and reason are merged if within joinWithin.
	Omitted []omission `json:"omitted,omitempty"`
	// Discarded has, for each quota, the end of the latest period that some node has deleted because keep_usage had passed.
	Discarded map[string]int64 `json:"discarded,omitempty"`
	// Created has for each quota the time before which it had no usage. v0.4.0 drops it, which makes that time unknown.
	Created   map[string]int64 `json:"created,omitempty"`
	Abandoned []abandoned      `json:"abandoned,omitempty"` // unanswered operations that were given up; each receiver is in Register.runs
	Accepted  []acceptance     `json:"accepted,omitempty"`  // sorted by At
	Horizon   int64            `json:"horizon,omitempty"`   // processes that were last seen by this time are dropped from the register
	// SetBack is what this node's clock showed before it last jumped back: see Leap. Other nodes ignore it.
	SetBack int64 `json:"set_back,omitempty"`
	// Began is when the cluster's usage records begin. If Redis was later found empty, they begin at Wiped instead.
	Began int64 `json:"began,omitempty"`
	Wiped int64 `json:"wiped,omitempty"`
}

func newFacts() facts { return facts{Discarded: map[string]int64{}, Created: map[string]int64{}} }

// An omission is a known loss of usage of the limit Name, or of all limits if that is empty.
type omission struct {
	Name   string `json:"n,omitempty"`
	Reason string `json:"r"`
	From   int64  `json:"f"`
	To     int64  `json:"t"`
	InBook bool   `json:"e,omitempty"` // copied from the billing history for older releases; newer ones ignore it
}

func (o omission) gap() gap {
	return gap{Interval: usage.Interval{Reason: usage.Reason(o.Reason), From: o.From, To: o.To}, subject: o.Reason + " " + o.Name}
}

const (
	joinWithin   = int64(time.Minute)
	maxOmissions = 32 // the most losses kept for one limit and reason; beyond it, the oldest two merge

	// maxClockSkew is how far another node's clock can be ahead. Each clock may be off the cluster's median by clocks.Tolerance.
	maxClockSkew = 3 * int64(clocks.Tolerance)
	// foresight is how far in the future, beyond clock skew, a recorded loss may end. A later end implies a wrong clock.
	foresight = time.Minute
	// maxDate is later than any real timestamp. Merging with it as the current time rejects nothing as lying in the future.
	maxDate = math.MaxInt64 / 2
	// minDate is the earliest possible timestamp, since 0 means unset.
	minDate = 1
)

func (r *Register) isFuture(date int64) bool { return date > r.date()+maxClockSkew }

func (o omission) liesBeyond(date int64) bool { return o.To > date+maxClockSkew+int64(foresight) }

func (r *Register) touchFacts() {
	r.version++
	r.factsChanged, r.factsDue = r.version, r.version
}

// Omit records a loss of usage. It ignores one that ends in the future, as after the clock was set back: see redate.
func (r *Register) Omit(loss bucket.Omission) {
	if o := (omission{Name: loss.Name, Reason: loss.Reason, From: loss.From, To: loss.To}); !o.liesBeyond(r.date()) {
		r.omit(o)
	}
}

// omit records a loss of usage, and merges it with those of the same limit and reason that are within joinWithin of it.
func (r *Register) omit(o omission) {
	all := r.facts.Omitted
	alike := func(p omission) bool { return p.Name == o.Name && p.Reason == o.Reason }
	if slices.ContainsFunc(all, func(p omission) bool { return alike(p) && p.From <= o.From && o.To <= p.To }) {
		return
	}
	all = slices.DeleteFunc(all, func(p omission) bool {
		near := alike(p) && p.From-joinWithin <= o.To && o.From-joinWithin <= p.To
		if near {
			o.From, o.To = min(o.From, p.From), max(o.To, p.To)
		}
		return near
	})
	all = append(all, o)
	sort.Slice(all, func(i, j int) bool { return all[i].From < all[j].From })
	var at []int
	for i := range all {
		if alike(all[i]) {
			at = append(at, i)
		}
	}
	if len(at) > maxOmissions {
		oldest, next := all[at[0]], &all[at[1]]
		r.joinAcceptances(oldest.gap(), next.gap())
		next.From = oldest.From
		all = slices.Delete(all, at[0], at[0]+1)
	}
	r.facts.Omitted = all
	r.touchFacts()
}

// omissionsOf returns the recorded losses of a limit as gaps. It skips those that a gap in ofRuns already covers, since
// Compacted records the gaps of absent nodes a second time as losses.
func (r *Register) omissionsOf(limit string, ofRuns []gap) (all []gap) {
	for _, o := range r.facts.Omitted {
		repeats := func(g gap) bool {
			return o.Name == "" && g.Reason == usage.Reason(o.Reason) && g.From <= o.From && (g.To == 0 || o.To <= g.To)
		}
		if (o.Name == "" || o.Name == limit) && !slices.ContainsFunc(ofRuns, repeats) {
			all = append(all, o.gap())
		}
	}
	return all
}

// Discard records that a node no longer keeps the periods of a quota that had ended by the given time.
func (r *Register) Discard(name string, end int64) {
	if end > r.facts.Discarded[name] {
		r.facts.Discarded[name] = end
		r.touchFacts()
	}
}

func (r *Register) discardOf(name string) gap {
	return gap{Interval: usage.Interval{Reason: usage.NotKept, To: r.facts.Discarded[name]}, subject: "discarded " + name}
}

// AddQuota records the name of a quota.
func (r *Register) AddQuota(name string) {
	switch {
	case r.hasUnrecordedPast:
		r.create(name, minDate)
	case !r.WasQuota(name):
		r.create(name, r.self.Seen) // the quota did not exist yet at this node's last status
	}
}

func (r *Register) create(name string, date int64) {
	r.Discard(name, minDate)
	if known := r.facts.Created[name]; known == 0 || date < known {
		r.facts.Created[name] = date
		r.touchFacts()
	}
}

// Inherit records that this node may get usage from a release without a register.
func (r *Register) Inherit() {
	r.metOlderRelease = true
	r.markUnrecordedPast()
}

// markUnrecordedPast records that this node may get usage from a time of which it has no record, so its quotas may be of any age.
func (r *Register) markUnrecordedPast() {
	r.hasUnrecordedPast = true
	for name := range r.facts.Discarded {
		r.create(name, minDate)
	}
}

// sinceCreation drops the gaps that ended before a quota was created, and marks the others to be shown only from then
// on. Gaps with the reason NotKept stay as they are.
func (r *Register) sinceCreation(limit string, all []gap) []gap {
	created := r.facts.Created[limit]
	if r.isFuture(created) {
		return all
	}
	all = slices.DeleteFunc(all, func(g gap) bool {
		end := g.To
		if a := r.acceptanceOf(g); a != nil {
			end = cmp.Or(end, a.At)
		}
		return end != 0 && end <= created && g.Reason != usage.NotKept
	})
	for i := range all {
		if all[i].Reason != usage.NotKept {
			all[i].created = created
		}
	}
	return all
}

// WasQuota reports whether any node has had a quota of this name.
func (r *Register) WasQuota(name string) bool { return r.facts.Discarded[name] != 0 }

// mergeFacts merges the facts from a message. It skips those that lie in the future as seen from the given time: they
// come from a wrong clock, and their sender corrects them in redate.
func (r *Register) mergeFacts(in *facts, date int64) {
	r.begin(in.Began)
	r.wipe(in.Wiped)
	for _, a := range in.Accepted {
		r.accept(a)
	}
	for _, a := range in.Abandoned {
		if r.runs[a.Receiver] != nil { // an unknown receiver was pruned, which has already recorded these operations as a gap
			r.abandon(a)
		}
	}
	for _, o := range in.Omitted {
		if !o.InBook && !o.liesBeyond(date) {
			r.omit(o)
		}
	}
	for name, end := range in.Discarded {
		if !r.WasQuota(name) {
			r.noteQuota(name, in.Created[name])
		}
		r.create(name, cmp.Or(in.Created[name], minDate))
		if end <= date+maxClockSkew {
			r.Discard(name, end)
		}
	}
	if in.Horizon <= date+maxClockSkew {
		r.raiseHorizon(in.Horizon)
	}
	if isOwnDisk := date == maxDate; isOwnDisk && in.SetBack != 0 {
		r.setBack(in.SetBack)
	}
}

func (r *Register) raiseHorizon(date int64) {
	if date > r.facts.Horizon {
		r.facts.Horizon = date
		r.touchFacts()
	}
}

// redate moves future timestamps in r.facts to the present, after the clock was set back. They would otherwise make all
// reports incomplete until that time. If a quota has deleted a period too early, that becomes a gap up to now. Setting
// the clock back may itself have been the mistake, so a later jump forward extends these gaps to the new time.
func (r *Register) redate(jump int64) {
	now := r.date()
	for name, end := range r.facts.Discarded {
		isEarly := r.isFuture(end)
		if isEarly {
			r.facts.Discarded[name], r.rewound[name] = minDate, true
		}
		if isEarly || r.rewound[name] && jump > maxClockSkew {
			r.omit(omission{Name: name, Reason: string(usage.NotKept), To: now})
			r.touchFacts()
		}
		if r.isFuture(r.facts.Created[name]) {
			r.create(name, minDate)
		}
	}
	for _, o := range slices.Clone(r.facts.Omitted) {
		if o.liesBeyond(now) {
			r.facts.Omitted = slices.DeleteFunc(r.facts.Omitted, func(p omission) bool { return p == o })
			r.omit(omission{Name: o.Name, Reason: o.Reason, From: min(o.From, now-crashWindow), To: now})
			r.touchFacts()
		}
	}
	if r.isFuture(r.facts.Horizon) {
		r.facts.Horizon = now - returnTimeout
		r.touchFacts()
	}
}
