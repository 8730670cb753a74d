// Package decisions is a table of the answers that a token bucket must give. Every store of buckets is tested
// with it, so that all stores decide alike.
//
// All times in the table are whole microseconds. A store that counts nanoseconds may return shorter waiting
// times, which become those of the table when they are rounded up to whole microseconds.
package decisions

import (
	"cmp"
	"time"

	"github.com/tokenring/tokenring/bucket"
)

// A Case is the life of one bucket, which is full at first.
type Case struct {
	Name  string
	Steps []Step
}

// A Step is one check and the decision that it must get.
type Step struct {
	After   time.Duration // time since the step before
	Kind    string        // see bucket.LimitOf; with one, only the burst of Rule counts
	Rule    Rule
	Version uint64
	Cost    int64
	Charge  bool
	Replace bool
	Lease   byte // 0 for none
	Want    bucket.Decision

	Edited time.Duration // after Start, when Rule was made; 0 if that is not known
	Period time.Duration // after Start, a time in the period that a refund names; 0 for none
	Named  string        // kind of the quota that had this period, if that is not Kind
	Until  time.Duration // after Start, the end of a period with a billing day; Period is its begin then

	Planned bool
	Billing bucket.Billing

	Options bucket.Options
	Dry     int64         // see Take.DryCost
	MaxWait time.Duration // of the take
	Owed    time.Duration // see Take.Age
}

// A Rule is a limit: a bucket holds up to Burst tokens, and gets Tokens of them back every Per.
type Rule struct {
	Tokens int64
	Per    time.Duration
	Burst  int64
}

// Take returns the step's check of a bucket.
func (s Step) Take(name, key string) (bucket.Take, error) {
	l, err := bucket.LimitOf(s.Kind, s.Rule.Tokens, s.Rule.Per, s.Rule.Burst)
	if err == nil {
		l, err = l.WithBilling(s.Billing)
	}
	if err == nil {
		l, err = l.WithOptions(s.Options)
	}
	var period bucket.PeriodID
	if s.Until != 0 {
		period = bucket.PeriodOf(Start.Add(s.Period), Start.Add(s.Until))
	} else if s.Period != 0 && err == nil {
		var named bucket.Limit
		if named, err = bucket.LimitOf(cmp.Or(s.Named, s.Kind), 0, 0, 1); err == nil {
			period = named.PeriodAt(Start.Add(s.Period))
		}
	}
	return bucket.Take{
		Name: name, Key: key, Limit: l, Version: s.Version, Cost: s.Cost, Charge: s.Charge, Replace: s.Replace,
		Lease: bucket.LeaseID{s.Lease}, Since: unixAfterStart(s.Edited), Period: period, Planned: s.Planned,
		DryCost: s.Dry, MaxWait: s.MaxWait, Age: s.Owed,
	}, err
}

func unixAfterStart(d time.Duration) int64 {
	if d == 0 {
		return 0
	}
	return Start.Add(d).UnixNano()
}

// Start is when the cases of Kinds begin. It is a Tuesday.
var Start = time.Date(2036, 1, 1, 0, 0, 0, 0, time.UTC)

// IdleTTL is how long a bucket that never refills is kept after its last use, in the table and by default in
// every store.
const IdleTTL = time.Hour

// RoundUp rounds a decision's durations up to whole microseconds.
func RoundUp(d bucket.Decision) bucket.Decision {
	d.RetryAfter = roundUp(d.RetryAfter)
	d.ResetAfter = roundUp(d.ResetAfter)
	d.Wait, d.LockedFor = roundUp(d.Wait), roundUp(d.LockedFor)
	return d
}

func roundUp(d time.Duration) time.Duration {
	if rest := d % time.Microsecond; rest > 0 {
		return d - rest + time.Microsecond
	}
	return d
}
