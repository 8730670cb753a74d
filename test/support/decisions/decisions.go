// Package decisions has scripts of operations with the decisions that they must get. The same scripts run against the store in
// memory and against the Lua scripts in Redis:
//
//	go test ./bucket ./redisstore -run TestDecisions/window
//
// Each case is the life of one bucket, which is full at [Start]:
//
//	case a denied take can be repeated
//	  limit rate 1/1s burst=3
//	  take 3 -> allow left=0 reset=3s
//	  take 1 -> deny  left=0 reset=3s retry=1s
//	  sleep 1s
//	  take 1 -> allow left=0 reset=3s  # a comment
//
// A line "limit" applies to the operations that follow. It is one of
//
//	rate TOKENS/DURATION burst=N, or rate 0 burst=N without refill
//	quota TOKENS/PERIOD, with a period such as 1m, month or day@Europe/Berlin
//	window HITS/LENGTH
//	concurrency SLOTS/HOLD
//
// and may have max_wait=, lockout=, anchor_day= and keep_usage=. The options version=N, edited=TIME, planned and replace set
// Version, Since, Planned and Replace of [bucket.Take], and grant=N and default_day set Grant and KeepsDay of its Tier.
//
// The operations are peek, reset and unlock; take, charge, refund and dry-run with a cost; pause with a duration; and acquire, renew and
// release with a letter for the lease. Their options are max_wait=, owed= for Take.Age, and cost= for a lease. A refund names its period with
// period=TIME. It adds of=PERIOD if the quota had other periods then, or until=TIME for a period with a billing day. The
// options held and locks set those fields, and named says that the caller has named the limit's billing day.
//
// The result is allow or deny, with left=, reset=, retry=, wait=, locked=, paused= and burst=. A missing field must be 0, and
// a missing burst that of the limit.
//
// A line "bucket NAME" switches to another bucket of the case, which has its own limit. An operation that begins with "and NAME"
// is linked with the one before it (see [bucket.Store.TakeAll]), and goes to the bucket with that name. The option shadow sets
// Take.Shadow, and the result has "withheld" if the operation was not applied. Redis runs no case with several buckets: its
// scripts decide one bucket at a time, so nodes never link takes for it. It refuses a pause, which ends the case there.
//
// "sleep DURATION" and "at TIME" advance the clock. A duration is like 1.5s, 30d12h or never. A time is in UTC, like 2036-03-30,
// 2036-03-30T12:00:00, or 12:00:00 on the first day. Both are whole microseconds, to which [RoundUp] rounds finer results.
package decisions

import (
	"cmp"
	"slices"
	"time"

	"github.com/tokenring/tokenring/bucket"
)

// A Case is the life of one bucket, or of a few with one key. They are full at first.
type Case struct {
	Name  string
	Steps []Step
}

// HasSeveralBuckets reports whether the case has a line "bucket".
func (c Case) HasSeveralBuckets() bool {
	return slices.ContainsFunc(c.Steps, func(s Step) bool { return s.Bucket != "" })
}

// A Step is one check and the decision that it must get.
type Step struct {
	Source  string        // file, line and text in the script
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

	Tier        bucket.Tier
	Held, Locks bool
	NamesDay    bool // the caller has named the billing day

	Pause          time.Duration
	Bucket         string // "" in a case with one bucket
	Linked, Shadow bool   // see bucket.Take
	Withheld       bool   // belongs to Want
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
	var day uint8
	if s.NamesDay {
		day = uint8(s.Billing.AnchorDay)
	}
	return bucket.Take{
		Name: name + s.Bucket, Key: key, Limit: l, Version: s.Version, Cost: s.Cost, Charge: s.Charge, Replace: s.Replace,
		Lease: bucket.LeaseID{s.Lease}, Since: unixAfterStart(s.Edited), Period: period, Planned: s.Planned,
		DryCost: s.Dry, MaxWait: s.MaxWait, Age: s.Owed, Tier: s.Tier, Held: s.Held, Locks: s.Locks, AnchorDay: day,
		Pause: s.Pause, Linked: s.Linked, Shadow: s.Shadow,
	}, err
}

func unixAfterStart(d time.Duration) int64 {
	if d == 0 {
		return 0
	}
	return Start.Add(d).UnixNano()
}

// Start is when each case begins. It is a Tuesday.
var Start = time.Date(2036, 1, 1, 0, 0, 0, 0, time.UTC)

// IdleTTL is how long a bucket that never refills is kept after its last use, in the scripts and by default in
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
