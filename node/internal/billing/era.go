package billing

import (
	"cmp"
	"slices"
	"time"

	"github.com/tokenring/tokenring/node/limits"
)

// A History lists the definitions under which one limit was checked, and the resets of its keys. It is saved on disk
// and in Redis, so a later release may only add fields.
type History struct {
	Eras   []*era  `json:"eras"`             // at most one for each value of limits.Billing
	Resets []reset `json:"resets,omitempty"` // sorted by period
	// Created is when the limit became a quota. Eras may not show that, if it is unused or only an older release has checked it.
	Created int64 `json:"created,omitempty"`
	// Sources has an era for each value of identify under which the limit has billed. Their Terms have only that field.
	Sources []*era `json:"sources,omitempty"`
	// Erasures has the usage that --discard-usage has erased, by the periods of its quota (bucket.Limit.Kind). The map is replaced on each change.
	Erasures map[string]erasure `json:"erasures,omitempty"`
}

// An era is the time span in which a limit was checked under one set of billing settings (limits.Billing). All
// definitions that are not quotas share one era. Times are in Unix nanoseconds.
type era struct {
	billing limits.Billing
	Terms   limits.Terms `json:"terms,omitzero"`    // the latest definition of a quota
	Defined int64        `json:"defined,omitempty"` // when Terms came into force

	First       int64 `json:"first"`                 // time of the first check under these settings
	Adopted     int64 `json:"adopted,omitempty"`     // when a node last switched to these settings and then used them
	Last        int64 `json:"last"`                  // the last time at which these settings were in force after a check
	Unprotected int64 `json:"unprotected,omitempty"` // like Last, but only for nodes without --protect-usage
	Uncounted   int64 `json:"uncounted,omitempty"`   // time of the last check that was allowed, but counted in no bucket
	Until       int64 `json:"until,omitempty"`       // when the usage of this era drops out of all reports

	// Round counts how often the limit has returned to this definition after an operator had accepted the loss of its
	// usage. The higher round wins a merge, so a node that has missed an acceptance cannot undo it.
	Round    int        `json:"round,omitempty"`
	Accepted acceptance `json:"accepted,omitzero"`
}

type acceptance struct {
	At     int64  `json:"at"`
	Covers int64  `json:"covers"` // the loss is accepted up to this time; a later era.Last reopens the gap
	By     string `json:"by,omitempty"`
	Reason string `json:"reason"`
}

// A reset records the last time in one quota period at which the usage of any key was reset.
type reset struct {
	Period int64  `json:"period"` // start of the period
	At     int64  `json:"at"`
	By     string `json:"by,omitempty"`
}

// editSpread is how long an edit may take to reach all nodes of a connected cluster.
const editSpread = int64(2 * time.Second)

// longestMonth is the maximum length of a monthly period. Changing the billing day can stretch one to two months.
const longestMonth = 63 * 24 * time.Hour

// readableUntil returns the time until which usage reports include a check that is made now.
func readableUntil(t *limits.Terms, b limits.Billing, now int64) int64 {
	if !b.Quota.IsQuota() {
		return 0
	}
	_, end := b.Quota.Period(time.Unix(0, now))
	if t.Extras.Terms().AnchorDay != 0 {
		return end.Add(longestMonth + min(b.Keep(), longestMonth)).UnixNano()
	}
	_, nextEnd := b.Quota.Period(end)
	return end.Add(min(b.Keep(), nextEnd.Sub(end))).UnixNano()
}

func (e *era) isAccepted() bool { return e.Accepted.At != 0 }

// isBilled reports whether an invoice may still need the usage of the era.
func (e *era) isBilled(now int64) bool {
	return e.billing.Keep() > 0 && now < e.Until && !e.isAccepted()
}

// merge adds what another node knows of the same era.
func (e *era) merge(in *era) {
	if in.Defined > e.Defined {
		e.Terms, e.Defined = in.Terms, in.Defined
	}
	e.First = min(e.First, in.First)
	e.Adopted = max(e.Adopted, in.Adopted)
	e.Last = max(e.Last, in.Last)
	e.Unprotected = max(e.Unprotected, in.Unprotected)
	e.Uncounted = max(e.Uncounted, in.Uncounted)
	e.Until = max(e.Until, in.Until)
	if cmp.Or(cmp.Compare(in.Round, e.Round), cmp.Compare(in.Accepted.Covers, e.Accepted.Covers)) > 0 {
		e.Round, e.Accepted = in.Round, in.Accepted
	}
}

// find returns the era with the billing settings b, or nil. h may be nil.
func (h *History) find(b limits.Billing) *era {
	if h == nil {
		return nil
	}
	for _, e := range h.Eras {
		if e.billing == b {
			return e
		}
	}
	return nil
}

// has reports whether an era meets a condition. h may be nil.
func (h *History) has(condition func(*era) bool) bool {
	return h != nil && slices.ContainsFunc(h.Eras, condition)
}

// isLatest reports whether e is the definition that was most recently put to use.
func (h *History) isLatest(e *era) bool {
	return !h.has(func(other *era) bool { return other.Adopted > e.Adopted })
}

func (h *History) wasBilled() bool {
	return h.has(func(e *era) bool { return e.billing.Keep() > 0 })
}

// firstQuotaCheck returns when the limit first counted usage, or 0 if it never was a quota.
func (h *History) firstQuotaCheck() (first int64) {
	for _, e := range h.Eras {
		if e.billing.Quota.IsQuota() {
			first = min(cmp.Or(first, e.First), e.First)
		}
	}
	return first
}

// isObsolete reports whether the history of a deleted limit can be forgotten.
func (h *History) isObsolete(now int64) bool {
	matters := func(e *era) bool { return e.Until != 0 && now < max(e.Until, e.Last+int64(longestMonth)) }
	return !h.has(matters)
}

// protected returns the era whose definition --protect-usage keeps in force, or nil. If several definitions with billed
// usage conflict, the oldest wins, since the others come from nodes that did not know of it. h may be nil.
func (h *History) protected(now int64) (oldest *era) {
	if h == nil {
		return nil
	}
	isCandidate := func(e *era) bool { return e.isBilled(now) && !h.isReplaced(e) }
	for _, e := range h.Eras {
		if isCandidate(e) && (oldest == nil || e.First < oldest.First) {
			oldest = e
		}
	}
	for _, e := range h.Eras {
		if isCandidate(e) && oldest.billing.Conflict(e.billing) == "" && e.billing.Keep() > oldest.billing.Keep() { // prefer a compatible definition with a longer keep_usage
			oldest = e
		}
	}
	return oldest
}

// isReplaced reports whether nodes without --protect-usage have since used a definition that conflicts with e. Turning
// the flag on must not undo that edit, which would erase the usage counted after it.
func (h *History) isReplaced(e *era) bool {
	return h.has(func(other *era) bool {
		return other.Unprotected > e.Last+editSpread && e.billing.Conflict(other.billing) != ""
	})
}
