package gaps

import (
	"cmp"
	"slices"
	"time"

	"github.com/tokenring/tokenring/bucket"
	"github.com/tokenring/tokenring/node/usage"
)

// facts are the losses that no data can undo.
type facts struct {
	// Omitted is sorted by From. Those of one limit and reason are more than joinWithin apart.
	Omitted []omission `json:"omitted,omitempty"`
	// Discarded has for each quota the end of the latest period whose usage some node's keep_usage has let go.
	Discarded map[string]int64 `json:"discarded,omitempty"`
	Horizon   int64            `json:"horizon,omitempty"` // runs that were last seen by then are pruned
}

type omission struct {
	Name   string `json:"n,omitempty"`
	Reason string `json:"r"`
	From   int64  `json:"f"`
	To     int64  `json:"t"`
}

const (
	joinWithin   = int64(time.Minute)
	maxOmissions = 32 // of one limit and reason; beyond that, the oldest two are joined
)

func (r *Register) touchFacts() {
	r.version++
	r.factsVersion = r.version
}

// Omit records a loss.
func (r *Register) Omit(loss bucket.Omission) {
	o, all := omission(loss), r.facts.Omitted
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
	slices.SortFunc(all, func(a, b omission) int { return cmp.Compare(a.From, b.From) })
	var at []int
	for i := range all {
		if alike(all[i]) {
			at = append(at, i)
		}
	}
	if len(at) > maxOmissions {
		all[at[1]].From = all[at[0]].From
		all = slices.Delete(all, at[0], at[0]+1)
	}
	r.facts.Omitted = all
	r.touchFacts()
}

// Discard records that a node no longer keeps the periods of a quota that had ended by a time.
func (r *Register) Discard(name string, end int64) {
	if end > r.facts.Discarded[name] {
		r.facts.Discarded[name] = end
		r.touchFacts()
	}
}

// AddQuota records the name of a quota.
func (r *Register) AddQuota(name string) { r.Discard(name, 1) }

// WasQuota reports whether any node has had a quota of this name.
func (r *Register) WasQuota(name string) bool { return r.facts.Discarded[name] != 0 }

// Quotas returns for how many names WasQuota is true.
func (r *Register) Quotas() int { return len(r.facts.Discarded) }

func (r *Register) mergeFacts(in *facts) {
	for _, o := range in.Omitted {
		r.Omit(bucket.Omission(o))
	}
	for name, end := range in.Discarded {
		r.Discard(name, end)
	}
	if in.Horizon > r.facts.Horizon {
		r.facts.Horizon = in.Horizon
		r.touchFacts()
	}
}

// Compacted says when this node has last compacted a ledger. Usage that absent runs bring later may not add up any more, so their
// return no longer closes their gaps.
func (r *Register) Compacted(at int64) {
	if at <= r.compacted {
		return
	}
	r.compacted = at
	for _, x := range r.runs {
		if r.live(x) || x.GivenUp || x.Seen+briefly > at {
			continue
		}
		for _, g := range r.gapsOf(x) {
			if g.Reason == usage.Lost {
				r.lose(g.From, g.To)
			}
			x.GivenUp = true
			r.touch(x)
		}
	}
}

func (r *Register) lose(from, to int64) {
	r.Omit(bucket.Omission{Reason: string(usage.Lost), From: from, To: to})
}
