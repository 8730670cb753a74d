package algo

import "github.com/tokenring/tokenring/bucket/internal/calendar"

// A quota stores one number for its current period, the notice, in which nodes record the usage thresholds that they
// have reported. This package does not interpret it. It is part of the PeriodTier, so it is replicated and saved with
// that, and keys with the same number share its memory.

// noticeIn returns the record of reported usage thresholds for the period with this end, or 0 if t is for another period.
func (t PeriodTier) noticeIn(end int64) int64 {
	if t.End != end {
		return 0
	}
	return t.Notice
}

// Notice returns the record of reported usage thresholds for the period with this end, or 0.
func (s Tiers) Notice(end int64) int64 { return s.Last().noticeIn(end) }

// SwapNotice is a compare-and-swap on the bucket's record of reported usage thresholds. It also fails if the bucket's
// current period does not end at end.
func (b *Cell) SwapNotice(end, from, to int64, now calendar.Moment) (swapped bool) {
	r := b.Rule.Value()
	t := r.Tiers.Last()
	if !r.hasTiers() || b.Level.at != end || t.noticeIn(end) != from {
		return false
	}
	if t.End == 0 { // the bucket has no PeriodTier yet, and reports will read the quota from the new one
		t.Quota = r.QuotaIn(b.span(), 0)
	}
	t.Notice = to
	b.setTier(t, b.isCurrentTier(t, now))
	return true
}
