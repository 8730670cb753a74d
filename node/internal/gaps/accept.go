package gaps

import (
	"cmp"
	"fmt"
	"slices"
	"strings"

	"github.com/cespare/xxhash/v2"

	"github.com/tokenring/tokenring/node/usage"
)

// An acceptance says that an operator has accepted a gap as far as it was known then. A gap that grows beyond it is open again.
type acceptance struct {
	Subject string `json:"s"`
	From    int64  `json:"f,omitempty"`
	To      int64  `json:"t,omitempty"` // 0 if the gap ends with a process, whose end may be learned later
	At      int64  `json:"a"`
	By      string `json:"b,omitempty"`
	Reason  string `json:"r"`
}

// maxAcceptances is the most accepted gaps that the register remembers. The oldest are dropped first.
const maxAcceptances = 1024

func (a acceptance) covers(subject string, from, to int64) bool {
	return a.Subject == subject && a.From <= from && (a.To == 0 || to != 0 && to <= a.To)
}

func (r *Register) acceptanceOf(g gap) *acceptance {
	for i, a := range r.facts.Accepted {
		if a.covers(g.subject, g.From, g.To) {
			return &r.facts.Accepted[i]
		}
	}
	return nil
}

// id returns the id by which operators accept a gap. It changes if the gap's start moves, so nobody accepts more than they saw.
func (g gap) id() string {
	if g.ID != "" { // the gap was merged into another one, and keeps its earlier id
		return g.ID
	}
	return fmt.Sprintf("%010x", xxhash.Sum64String(fmt.Sprint(g.subject, " ", g.From))>>24)
}

// show converts gaps to the intervals that usage reports list, with their ids and acceptances.
func (r *Register) show(all []gap) []usage.Interval {
	shown := make([]usage.Interval, len(all))
	for i, g := range all {
		in := g.Interval
		if g.Reason != usage.Crash {
			in.ID = g.id()
		}
		if a := r.acceptanceOf(g); a != nil {
			in.Accepted = usage.Acceptance{At: a.At, By: a.By, Reason: a.Reason}
			in.To = cmp.Or(in.To, max(a.At, in.From)) // accepting an open gap ends it: the operator vouches that the node has stopped
		}
		in.From = max(in.From, g.created)
		shown[i] = in
	}
	return shown
}

// Accept records that an operator accepts the gap with an id, and returns it. Accepting it again changes nothing.
func (r *Register) Accept(id, by, reason string) (usage.Interval, error) {
	return r.acceptAmong(r.everyGap(), id, by, reason)
}

func (r *Register) acceptAmong(all []gap, id, by, reason string) (usage.Interval, error) {
	if in, ok := r.book.Accept(id, by, reason); ok {
		return in, nil
	}
	at := slices.IndexFunc(all, func(g gap) bool { return g.Reason != usage.Crash && g.Reason != usage.Pending && g.id() == id })
	if at < 0 {
		return usage.Interval{}, usage.ErrNoGap
	}
	g := all[at]
	if r.acceptanceOf(g) == nil {
		a := acceptance{Subject: g.subject, From: g.From, At: r.date(), By: by, Reason: reason}
		if !g.ofRun {
			a.To = g.To
		}
		r.accept(a)
	}
	return r.show([]gap{g})[0], nil
}

// everyGap returns the gaps of all limits that can be accepted.
func (r *Register) everyGap() (all []gap) {
	for _, x := range r.runs {
		all = append(all, r.gapsOf(x)...)
	}
	for _, o := range r.facts.Omitted {
		all = append(all, o.gap())
	}
	for _, a := range r.facts.Abandoned {
		all = append(all, r.gapOfAbandoned(a))
	}
	for name := range r.facts.Discarded {
		all = append(all, r.discardOf(name))
	}
	return all
}

func (r *Register) accept(a acceptance) {
	order := func(a, b acceptance) int {
		return cmp.Or(cmp.Compare(a.At, b.At), strings.Compare(a.Subject, b.Subject), cmp.Compare(a.From, b.From), cmp.Compare(a.To, b.To))
	}
	at, known := slices.BinarySearchFunc(r.facts.Accepted, a, order)
	isFull := len(r.facts.Accepted) >= maxAcceptances
	if known || isFull && at == 0 {
		return
	}
	r.facts.Accepted = slices.Insert(r.facts.Accepted, at, a)
	if isFull {
		r.facts.Accepted = slices.Delete(r.facts.Accepted, 0, 1)
	}
	r.touchFacts()
}

// joinAcceptances keeps two accepted gaps accepted when they become one.
func (r *Register) joinAcceptances(earlier, later gap) {
	if a := r.acceptanceOf(later); a != nil && r.acceptanceOf(earlier) != nil {
		joined := *a
		joined.From = earlier.From
		r.accept(joined)
	}
}
