package algo

import "github.com/tokenring/tokenring/bucket/internal/calendar"

// A quota keeps one number for its current period, which says what the nodes have reported of its usage. Only they know what it
// means. It is part of the tier, so it is replicated and saved with that, and keys with the same number share its memory.

// noticeIn returns the notice of the period with this end.
func (t PeriodTier) noticeIn(end int64) int64 {
	if t.End != end {
		return 0
	}
	return t.Notice
}

// Notice returns the notice of the period with this end, or 0.
func (s Tiers) Notice(end int64) int64 { return s.Last().noticeIn(end) }

// SwapNotice replaces the notice of the period with this end if it is from, and if the bucket is in that period.
func (b *Cell) SwapNotice(end, from, to int64, now calendar.Moment) (swapped bool) {
	r := b.Rule.Value()
	t := r.Tiers.Last()
	if !r.hasTiers() || b.Level.at != end || t.noticeIn(end) != from {
		return false
	}
	if t.End == 0 { // an ordinary quota has needed no tier until now
		t.Quota = r.QuotaIn(b.span(), 0)
	}
	t.Notice = to
	b.setTier(t, b.isCurrentTier(t, now))
	return true
}
