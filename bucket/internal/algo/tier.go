package algo

import (
	"cmp"
	"math"
	"strings"
	"unique"

	"github.com/tokenring/tokenring/bucket/internal/calendar"
	"github.com/tokenring/tokenring/bucket/internal/ledger"
)

// The bucket of a quota remembers the plan, the quota and the billing day of its last two periods, for reports and for callers
// that do not name them. They are not in the bucket's limit, which also follows the checks that must not change them. They are in
// its rule, because most keys share them.

// A Tier says where the limit of a request comes from. Its fields are those of bucket.Tier.
type Tier struct {
	Plan      string
	Grant     int64
	Override  bool
	Unlimited bool
	KeepsDay  bool
	StandIn   bool
}

// Tiers is what a bucket remembers: up to two PeriodTiers, the later first. It is stored on disk. Each has the signed varints end,
// changes, quota, day and the length of the plan, and then the plan.
type Tiers string

// A PeriodTier is what applied last in one period.
type PeriodTier struct {
	End   int64 // Unix nanoseconds; 0 if nothing is remembered
	Quota int64 // tokens, or Unlimited
	Day   int64 // the billing day that a caller has named last, or 0
	Plan  string
	// changes counts the versions within the period. Copies merge by it, since a time would keep keys from sharing the text.
	changes int64
}

// Unlimited is the PeriodTier.Quota of a key whose usage is only counted.
const Unlimited = -1

const maxPlanBytes = 128

func (s Tiers) decode() (all [2]PeriodTier, ok bool) {
	r := ledger.Reader{Rest: ledger.Text(s)}
	for i := 0; i < len(all) && r.Rest != ""; i++ {
		t := &all[i]
		t.End, t.changes = r.Within(1, math.MaxInt64), r.Within(1, math.MaxInt64-1)
		t.Quota, t.Day = r.Within(Unlimited, math.MaxInt64), r.Within(0, MaxAnchorDay)
		size := r.Within(0, maxPlanBytes)
		if r.Bad || size > int64(len(r.Rest)) {
			return [2]PeriodTier{}, false
		}
		t.Plan, r.Rest = string(r.Rest[:size]), r.Rest[size:]
	}
	return all, true
}

func encodeTiers(all ...PeriodTier) Tiers {
	var b []byte
	for _, t := range all {
		if t.End != 0 {
			b = append(ledger.AppendNumbers(b, t.End, t.changes, t.Quota, t.Day, int64(len(t.Plan))), t.Plan...)
		}
	}
	return Tiers(b)
}

func (l Limit) hasTiers() bool {
	_, ok := l.kind().kind.(periodicKind)
	return ok
}

// Valid reports whether the text can have come from a store.
func (s Tiers) Valid() bool {
	_, ok := s.decode()
	return ok
}

// Last returns what applied last.
func (s Tiers) Last() PeriodTier {
	all, _ := s.decode() // it was validated when it was read
	return all[0]
}

// TierOf returns what applied last in a period. An edit or a merge may have moved the end of that since.
func (b *Cell) TierOf(s calendar.Span) PeriodTier {
	r := b.Rule.Value()
	all, _ := r.Tiers.decode()
	distance := func(t PeriodTier) int64 { return max(t.End-s.End, s.End-t.End) }
	t := all[0]
	if all[1].End != 0 && distance(all[1]) < distance(t) {
		t = all[1]
	}
	if t.End == 0 || !r.billed() && t.Plan == "" && t.Quota != Unlimited { // such a tier is not always recorded
		t.Quota = r.burst + r.prorated(s, 0)
	}
	return t
}

// recallDay gives a request that names no billing day the one that its key has.
func (b *Cell) recallDay(req *Request) {
	if billing := req.Limit.Billing(); req.Tier.KeepsDay && billing.AnchorDay != 0 {
		billing.AnchorDay = cmp.Or(int(b.Rule.Value().Tiers.Last().Day), billing.AnchorDay)
		req.Limit, _ = req.Limit.WithBilling(billing) // cannot fail, since the limit has billing days
	}
}

// remember records the tier of a take or a charge that a quota has just decided.
func (b *Cell) remember(req *Request, o *Response, now calendar.Moment) {
	r, tier := b.Rule.Value(), &req.Tier
	if tier.StandIn || r.Tiers == "" && !r.billed() && tier.Plan == "" && !tier.Unlimited || len(tier.Plan) > maxPlanBytes {
		return
	}
	all, _ := r.Tiers.decode()
	last, next := all[0], PeriodTier{End: b.Level.at, Quota: o.Burst, Day: cmp.Or(int64(req.NamedDay), all[0].Day), Plan: tier.Plan}
	running := last.End == next.End || last.End > now.Clock.In(r.period()) // an edit may have moved its end
	if tier.Unlimited {
		next.Quota = Unlimited
	}
	switch {
	case running && req.Age > 0: // later operations have overtaken it
		return
	case tier.Plan != "":
	case tier.Override:
		if running {
			next.Plan = last.Plan
		}
	case last.Plan != "" && (!o.Allowed || req.Cost == 0): // a caller that forgets the plan must not hide it
		next.Plan, next.Quota = last.Plan, last.Quota
	}
	// What a boost or a grant has allowed does not become overage by a denial after its end.
	if running && req.Op == OpTake && !o.Allowed && next.Plan == last.Plan && uint64(last.Quota) > uint64(next.Quota) { // Unlimited is the highest
		next.Quota = last.Quota
	}
	if running {
		next.changes, last = last.changes, all[1]
	}
	if next != all[0] {
		next.changes++
		r.Tiers = encodeTiers(next, last)
		b.Rule = unique.Make(r)
	}
}

// join merges what two copies remember. It is idempotent and commutative.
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
	return encodeTiers(all[:]...)
}

// later returns the later of two versions of one period. Of concurrent ones, the one that knows more wins.
func (t PeriodTier) later(o PeriodTier) PeriodTier {
	if cmp.Or(cmp.Compare(t.changes, o.changes), cmp.Compare(t.Day, o.Day), strings.Compare(t.Plan, o.Plan), cmp.Compare(t.Quota, o.Quota)) < 0 {
		return o
	}
	return t
}
