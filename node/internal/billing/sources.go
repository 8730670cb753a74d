package billing

import (
	"fmt"
	"slices"

	"github.com/tokenring/tokenring/node/limits"
	"github.com/tokenring/tokenring/node/usage"
)

// A change of identify erases nothing, so --protect-usage allows it. But gateways then bill other keys, and the rows of customers
// lack those checks. So each source of keys other than the current one is a gap, while a report may still show its usage.

// sourceOf returns the record of where the checks of a billed era got their keys.
func sourceOf(e *era) *era {
	return &era{Terms: limits.Terms{Identify: e.Terms.Identify}, First: e.First, Adopted: e.Adopted, Last: e.Last, Until: e.Until}
}

// addSource merges a source into the history of a limit. The caller holds the lock.
func (b *Book) addSource(name string, in *era) {
	h := b.history(name)
	at := slices.IndexFunc(h.Sources, func(e *era) bool { return e.Terms == in.Terms })
	if at < 0 {
		h.Sources = append(h.Sources, in)
		b.markChanged(name)
		return
	}
	e := h.Sources[at]
	before := *e
	e.merge(in)
	// The times of steady checks travel with those of their era.
	if e.Accepted != before.Accepted || e.Adopted != before.Adopted || e.isCovered() != before.isCovered() {
		b.markChanged(name)
	}
}

// otherSources returns the sources whose keys are in the reports of the definition w, although it has another.
func (h *History) otherSources(w *watch, now int64) []*era {
	if w.billing.Keep() == 0 {
		return nil
	}
	return slices.DeleteFunc(slices.Clone(h.Sources), func(e *era) bool { return e.Terms.Identify == w.terms.Identify || now >= e.Until })
}

func sourceGap(e *era, w *watch, now int64) usage.OpenGap {
	to := now
	if e.isCovered() {
		to = max(e.Last, e.Accepted.At)
	}
	return usage.OpenGap{
		Interval: e.interval(w.name+" identify "+e.Terms.Identify, e.First, to),
		Limits:   []string{w.name},
		Message: fmt.Sprintf("usage was billed with identify %s, but the limit now has identify %s, so a customer's usage may be under another key",
			describeSource(e.Terms.Identify), describeSource(w.terms.Identify)),
		Remedy: "If the limit is wrong, restore it now. Otherwise assign the rows of the other keys to their customers, and accept the gap.",
	}
}

func describeSource(header string) string {
	if header == "" {
		return "ip"
	}
	return "header:" + header
}
