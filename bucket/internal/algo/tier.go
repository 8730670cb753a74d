package algo

import (
	"cmp"
	"math"
	"strings"
	"unique"

	"github.com/tokenring/tokenring/bucket/internal/calendar"
	"github.com/tokenring/tokenring/bucket/internal/ledger"
)

// The bucket of a quota stores a tier for each of its last two periods: the plan, the quota and the billing day. Usage reports
// show them, and they are the defaults for requests that omit them. They are separate from the bucket's limit, because some
// checks replace the limit but must leave the tiers alone. They are part of its interned Rule, because most keys share them.
//
// A report shows usage beyond the stored quota as overage. So when a quota is lowered within a period, the stored quota
// stays at least as high as the usage that the former quota covered.

// A Tier says where the limit of a request comes from. Its fields are those of bucket.Tier.
type Tier struct {
	Plan      string
	Grant     int64
	Override  bool
	Unlimited bool
	KeepsDay  bool
	StandIn   bool
}

// Tiers encodes up to two PeriodTiers, the later first. It is stored on disk. Each is the signed varints End, changes,
// Quota, Day and len(Plan), followed by Plan. If the later one has a Notice, or its field Named differs from Plan, those
// two fields come after the second tier, where v0.4.0 stops reading.
type Tiers string

// A PeriodTier is the plan, the quota and the billing day that applied last in one period of a quota.
type PeriodTier struct {
	End   int64 // end of the period in Unix nanoseconds; 0 if no tier is stored
	Quota int64 // tokens that do not count as overage, or Unlimited
	Day   int64 // the billing day that a caller has named last, or 0
	Plan  string
	// Named is the plan that the last take or charge asked for. It differs from Plan while the key has an override, and takes
	// effect when the override ends.
	Named  string
	Notice int64 // which usage thresholds were reported: see notice.go
	// changes counts the updates within the period, and the higher count wins a merge. A timestamp would differ for
	// each key, so keys could not share the encoded text.
	changes int64
}

// Unlimited is the PeriodTier.Quota of a key whose usage is only counted.
const Unlimited = -1

const maxPlanBytes = 128

// covered returns how much of the usage lies within the quota, and so is not overage.
func covered(quota, used int64) int64 {
	if quota == Unlimited {
		return used
	}
	return min(quota, used)
}

// placeholderTier is encoded in place of a missing second tier if more fields follow. Its End is too early for any real period.
var placeholderTier = PeriodTier{End: 1, changes: 1}

func (s Tiers) decode() (all [2]PeriodTier, ok bool) {
	r := ledger.Reader{Rest: ledger.Text(s)}
	for i := 0; i < len(all) && r.Rest != ""; i++ {
		t := &all[i]
		t.End, t.changes = r.Within(1, math.MaxInt64), r.Within(1, math.MaxInt64-1)
		t.Quota, t.Day = r.Within(Unlimited, math.MaxInt64), r.Within(0, MaxAnchorDay)
		t.Plan = readPlan(&r)
		t.Named = t.Plan
	}
	if r.Rest != "" {
		all[0].Notice = r.Within(0, math.MaxInt64)
		all[0].Named = readPlan(&r)
	}
	if r.Bad {
		return [2]PeriodTier{}, false
	}
	if all[1] == placeholderTier {
		all[1] = PeriodTier{}
	}
	return all, true
}

func readPlan(r *ledger.Reader) (plan string) {
	size := r.Within(0, maxPlanBytes)
	if r.Bad || size > int64(len(r.Rest)) {
		r.Bad, r.Rest = true, ""
		return ""
	}
	plan, r.Rest = string(r.Rest[:size]), r.Rest[size:]
	return plan
}

func encodeTiers(last, earlier PeriodTier) Tiers {
	extended := last.Notice != 0 || last.Named != last.Plan
	if extended && earlier.End == 0 {
		earlier = placeholderTier
	}
	var b []byte
	for _, t := range [...]PeriodTier{last, earlier} {
		if t.End != 0 {
			b = append(ledger.AppendNumbers(b, t.End, t.changes, t.Quota, t.Day, int64(len(t.Plan))), t.Plan...)
		}
	}
	if extended {
		b = append(ledger.AppendNumbers(b, last.Notice, int64(len(last.Named))), last.Named...)
	}
	return Tiers(b)
}

func (l Limit) hasTiers() bool {
	_, ok := l.kind().kind.(periodicKind)
	return ok
}

// Valid reports whether s can be decoded.
func (s Tiers) Valid() bool {
	_, ok := s.decode()
	return ok
}

// Last returns the plan, the quota and the billing day stored for the latest period.
func (s Tiers) Last() PeriodTier {
	all, _ := s.decode() // it was validated when it was read
	return all[0]
}

// TierOf returns the plan, the quota and the billing day stored for a period. It picks the record with the nearest end,
// since an edit or a merge may have moved the period's end.
func (b *Cell) TierOf(p PeriodUsage) PeriodTier {
	r := b.Rule.Value()
	all, _ := r.Tiers.decode()
	distance := func(t PeriodTier) int64 { return max(t.End-p.End, p.End-t.End) }
	t := all[0]
	if all[1].End != 0 && distance(all[1]) < distance(t) {
		t = all[1]
	}
	t.Quota = r.reportedQuota(t, p)
	t.Named = all[0].Named
	return t
}

// reportedQuota returns the quota that a report shows for a period with this tier.
func (l Limit) reportedQuota(t PeriodTier, p PeriodUsage) int64 {
	alwaysRecorded := l.billed() || t.Plan != "" || t.Quota == Unlimited
	if t.End != 0 && alwaysRecorded {
		return t.Quota
	}
	return max(l.QuotaIn(p.Span, 0), covered(t.Quota, p.Used))
}

// coveredNow returns how much of the usage in the current period is not overage under the rule r.
func (b *Cell) coveredNow(r Rule, used int64) int64 {
	return covered(r.reportedQuota(r.Tiers.Last(), PeriodUsage{b.span(), used}), used)
}

// useStoredBillingDay gives a request that names no billing day the day that the bucket has stored, if any.
func (b *Cell) useStoredBillingDay(req *Request) {
	if billing := req.Limit.Billing(); req.Tier.KeepsDay && billing.AnchorDay != 0 {
		billing.AnchorDay = cmp.Or(int(b.Rule.Value().Tiers.Last().Day), billing.AnchorDay)
		req.Limit, _ = req.Limit.WithBilling(billing) // cannot fail, since the limit has billing days
	}
}

// recordTier stores the plan, the quota and the billing day of a take or a charge that a quota has just decided. Used
// is the usage before the operation.
func (b *Cell) recordTier(req *Request, o *Response, used int64, now calendar.Moment) {
	if !b.storesTierOf(req) {
		return
	}
	last := b.Rule.Value().Tiers.Last()
	isCurrent := b.isCurrentTier(last, now)
	if isCurrent && req.Age > 0 { // the operation was delivered late, so the stored plan and quota are newer than its own
		return
	}
	next := PeriodTier{
		Quota:  max(o.Burst, covered(last.Quota, used)),
		Day:    cmp.Or(int64(req.NamedDay), last.Day),
		Plan:   req.Tier.Plan,
		Named:  req.NamedPlan,
		Notice: last.noticeIn(b.Level.at),
	}
	if req.Tier.Unlimited {
		next.Quota = Unlimited
	}
	denied := req.Op == OpTake && !o.Allowed // a charge counts even beyond the quota
	next.inheritPlan(&last, req, isCurrent, denied)
	// A denial uses nothing, so the report keeps the higher quota of a temporary override or a grant that has expired.
	quotaFell := uint64(last.Quota) > uint64(next.Quota) // as an unsigned number, Unlimited is the highest
	if isCurrent && denied && next.Plan == last.Plan && quotaFell {
		next.Quota = last.Quota
	}
	// A charge of zero comes from an operator or confirms an earlier take, so it does not change the plan that the caller named.
	if (req.Cost == 0 && last.End != 0) || (isCurrent && req.isChargeWithoutPlan()) {
		next.Named = last.Named
	}
	b.setTier(next, isCurrent)
}

// storesTierOf reports whether the bucket has to store the request's plan, quota and billing day for usage reports. A
// quota with neither billing nor a plan need not.
func (b *Cell) storesTierOf(req *Request) bool {
	r, tier := b.Rule.Value(), &req.Tier
	ordinary := r.Tiers == "" && !r.billed() && tier.Plan == "" && !tier.Unlimited
	tooLong := max(len(tier.Plan), len(req.NamedPlan)) > maxPlanBytes
	return !tier.StandIn && !ordinary && !tooLong
}

// isChargeWithoutPlan reports whether the request corrects the usage, and says nothing about the key's plan.
func (req *Request) isChargeWithoutPlan() bool {
	isMeteredTake := req.Locks || req.Tier.Unlimited
	return req.Op == OpCharge && !isMeteredTake && req.NamedPlan == "" && req.Tier.Plan == ""
}

// inheritPlan keeps the stored plan, last.Plan, in t if the request has no plan, and runs under a per-key override, uses no
// tokens, or is a charge. IsCurrent says that last belongs to the current period.
func (t *PeriodTier) inheritPlan(last *PeriodTier, req *Request, isCurrent, denied bool) {
	usedNothing := denied || req.Cost == 0
	switch {
	case req.Tier.Plan != "":
	case req.Tier.Override:
		if isCurrent {
			t.Plan = last.Plan
		}
	case last.Plan != "" && (usedNothing || isCurrent && req.isChargeWithoutPlan()): // a caller that forgets to name the plan must not remove it from reports
		t.Plan, t.Quota = last.Plan, last.Quota
	}
}

// isCurrentTier reports whether the stored plan and quota t belong to the current period. Comparing the ends is not
// enough, since an edit may have moved the period's end.
func (b *Cell) isCurrentTier(t PeriodTier, now calendar.Moment) bool {
	return t.End == b.Level.at || t.End > now.Clock.In(b.Rule.Value().period())
}

// setTier stores the plan, the quota and the billing day of the current period. If isCurrent is set, they replace the
// latest record. Otherwise that record becomes the previous period's.
func (b *Cell) setTier(next PeriodTier, isCurrent bool) {
	r := b.Rule.Value()
	all, _ := r.Tiers.decode()
	earlier := all[0]
	next.End, next.changes = b.Level.at, 0
	if isCurrent {
		next.changes, earlier = all[0].changes, all[1]
	}
	if next != all[0] {
		next.changes++
		r.Tiers = encodeTiers(next, earlier)
		b.Rule = unique.Make(r)
	}
}

// cover raises the quota that reports show for the current period to tokens, so that this much usage is not shown as overage.
func (b *Cell) cover(tokens int64, now calendar.Moment) {
	r := b.Rule.Value()
	if b.coveredNow(r, tokens) < tokens {
		t := r.Tiers.Last()
		t.Quota, t.Notice = tokens, t.noticeIn(b.Level.at)
		b.setTier(t, b.isCurrentTier(t, now))
	}
}

// coverFormer keeps reports from showing usage that the former quota allowed as overage, after the request's limit has
// replaced it. A bucket without a stored PeriodTier has no other record of the former quota.
func (b *Cell) coverFormer(former Rule, req *Request, now calendar.Moment) {
	if !former.hasTiers() || !b.Rule.Value().hasTiers() {
		return
	}
	used := b.Deficit()
	owedBeforeEdit := req.Op == OpCharge && req.Age > 0 && req.issuedAt(now) < req.Since
	if owedBeforeEdit {
		used = ledger.Add(used, req.Cost)
	}
	b.cover(b.coveredNow(former, used), now)
}

// coverOwed keeps a charge that is delivered late from becoming overage, as far as it fits into the quota under which
// it was allowed. Used is the usage before the charge.
func (b *Cell) coverOwed(req *Request, used int64, now calendar.Moment) {
	if req.Age <= 0 || req.Tier.StandIn || !req.Limit.hasTiers() {
		return
	}
	quota := req.Limit.burst
	if req.Tier.Unlimited {
		quota = Unlimited
	}
	overage := used - b.coveredNow(b.Rule.Value(), used)
	b.cover(covered(quota, b.Deficit()-overage), now)
}

// join merges the stored plans, quotas and billing days of two versions of a bucket. It is idempotent and commutative.
func (s Tiers) join(other Tiers) Tiers {
	if s == other || s == "" || other == "" {
		return max(s, other)
	}
	a, _ := s.decode()
	b, _ := other.decode()
	var all [2]PeriodTier
	for _, t := range [...]PeriodTier{a[0], a[1], b[0], b[1]} {
		switch {
		case t.End > all[0].End:
			all[0], all[1] = t, all[0]
		case t.End == all[0].End:
			all[0] = all[0].later(t)
		case t.End > all[1].End:
			all[1] = t
		case t.End == all[1].End:
			all[1] = all[1].later(t)
		}
	}
	all[0].Day = cmp.Or(all[0].Day, all[1].Day)
	return encodeTiers(all[0], all[1])
}

// later returns the newer of two versions of one period's tier. Between concurrent versions, the greater field values
// win, so a set field beats an empty one.
func (t PeriodTier) later(o PeriodTier) PeriodTier {
	order := cmp.Or(
		cmp.Compare(t.changes, o.changes), cmp.Compare(t.Day, o.Day), strings.Compare(t.Plan, o.Plan), cmp.Compare(t.Quota, o.Quota),
		cmp.Compare(t.Notice, o.Notice), strings.Compare(t.Named, o.Named),
	)
	if order < 0 {
		return o
	}
	return t
}
