package billing

import (
	"time"

	"github.com/tokenring/tokenring/node/limits"
)

// A conflict is a change of a limit that may lose recorded usage. Its value is the name of the field.
type conflict string

const (
	noConflict     conflict = ""
	otherPeriod    conflict = "quota" // also another kind of limit, or none
	otherSecret    conflict = "secret"
	otherPlacement conflict = "colocate_with"
	shorterKeep    conflict = "keep_usage"
	otherZone      conflict = "timezone"
)

func conflictOf(from, to limits.Billing) conflict { return conflict(from.Conflict(to)) }

// movesUsage reports whether the change gives the usage another bucket or period, and not only less time in reports.
func (c conflict) movesUsage() bool {
	return c == otherPeriod || c == otherSecret || c == otherPlacement
}

// A verdict says what one era of a limit means for its invoices.
type verdict struct {
	risk       conflict // the change by which the current definition loses the era's billed usage
	hasDamaged bool     // checks under the era's definition are missing from reports under the current one
	from, to   int64    // the gap that those two leave in reports; to is 0 if there is none
	// erasedUntil is up to when checks under the era's definition have erased the billed usage of another, or 0 if they have not,
	// or an operator has accepted that. It does not depend on the current definition.
	erasedUntil int64
}

// judge returns the verdict on an era of the history, while the definition w is in force. It changes nothing.
func (h *History) judge(e *era, w *watch, now int64) (v verdict) {
	if h.hasErased(e, now) && !e.isCovered() {
		v.erasedUntil = e.Last + editSpread
	}
	from, to := h.damage(e, w)
	v.hasDamaged = to != 0
	if e.billing == w.billing {
		return v
	}
	v.risk = e.risk(w, now)
	own := h.find(w.billing)
	hasUncounted := own != nil && own.Uncounted != 0
	switch {
	case v.risk.movesUsage(): // usage of any time may be missing
		from, to = 0, now
	case v.risk != noConflict && hasUncounted: // without keep_usage, checks that fail open are never counted
		from, to = min(from, own.First), now
	case now-to < editSpread: // another node may still use e's definition, and reports that only once per second
		to = now
	}
	v.from, v.to = from, to
	return v
}

func (e *era) risk(w *watch, now int64) conflict {
	if !e.isBilled(now) {
		return noConflict
	}
	change := conflictOf(e.billing, w.billing)
	if change == otherZone && !w.terms.EndsPeriodOf(&e.Terms, time.Unix(0, e.Last)) {
		return noConflict
	}
	return change
}

func (h *History) hasErased(e *era, now int64) bool {
	replacesUnrecordedQuota := h.firstQuotaCheck() == 0 && h.Created != 0 && e.ranAfter(h.Created)
	return replacesUnrecordedQuota || h.has(func(billed *era) bool {
		return billed.isBilled(now) && conflictOf(billed.billing, e.billing).movesUsage() && e.ranAfter(billed.First)
	})
}

// damage returns the time range in which reports under the current definition w may lack checks, because the limit was
// checked under the other definition e. to is 0 if they lack none. Package gaps covers the periods that a shorter
// keep_usage has deleted: see Book.Poll.
func (h *History) damage(e *era, w *watch) (from, to int64) {
	cameBetween := h.has(func(own *era) bool { return own != e && own.continuesIn(w) && e.ranAfter(own.First) })
	isBilled := w.billing.Keep() > 0
	change := conflictOf(e.billing, w.billing)
	hasOtherKeys := e.billing.Secret != w.billing.Secret || e.billing.ColocateWith != w.billing.ColocateWith
	switch {
	case !e.billing.Quota.IsQuota():
		ranAfter := func(date int64) bool { return date != 0 && e.ranAfter(date) }
		if ranAfter(h.Created) || ranAfter(h.firstQuotaCheck()) { // checks from before the limit first became a quota are no loss
			return 0, e.Last
		}
		return 0, 0
	case hasOtherKeys, change == otherPeriod && e.billing.Keep() > 0:
		return 0, e.Last
	case cameBetween && (change == otherPeriod || e.hasShiftedPeriodOf(w)):
		return 0, e.Last
	case !isBilled:
		return 0, 0
	case change == otherPeriod: // the edit has carried over the usage of the last period, but not that of earlier ones
		if begin, _ := e.billing.Quota.Period(time.Unix(0, e.Last)); begin.UnixNano() > e.First {
			return 0, max(begin.UnixNano(), e.Uncounted)
		}
	}
	return e.First, e.Uncounted
}

// hasShiftedPeriodOf reports whether switching from the time zone of w to that of e, or back, has ended a quota period early.
func (e *era) hasShiftedPeriodOf(w *watch) bool {
	return e.Terms.EndsPeriodOf(&w.terms, time.Unix(0, e.Adopted)) || w.terms.EndsPeriodOf(&e.Terms, time.Unix(0, e.Last))
}

// continuesIn reports whether the era is billed, and the current definition bills in the same way, except for the
// length of keep_usage.
func (e *era) continuesIn(w *watch) bool {
	return e.billing.Keep() > 0 && (e.billing.Conflict(w.billing) == "" || w.billing.Conflict(e.billing) == "")
}

// ranAfter reports whether e's definition was in force after the given time. It ignores the short delay (editSpread)
// that an edit made at that time needs to reach all nodes.
func (e *era) ranAfter(date int64) bool { return e.Adopted >= date || e.Last > date+editSpread }
