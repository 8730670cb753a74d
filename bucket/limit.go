package bucket

import (
	"time"

	"github.com/tokenring/tokenring/bucket/internal/algo"
	"github.com/tokenring/tokenring/bucket/internal/calendar"
	"github.com/tokenring/tokenring/bucket/internal/ledger"
)

// This file, period.go and state.go expose the types of the internal packages under their public names. They are
// defined types rather than aliases, so that the internal methods stay out of the public API.

// Upper bounds for the parameters of limits.
const (
	MaxPlaces    = ledger.MaxLeases  // slots of a concurrency limit
	MaxHits      = algo.MaxHits      // hits of a window
	MaxAnchorDay = algo.MaxAnchorDay // Billing.AnchorDay
	LongestWait  = algo.LongestWait  // Options.MaxWait
)

// Never is the duration until something that will not happen: the retry of a cost above the burst, or the reset of a
// bucket that never refills.
const Never = algo.Never

// ErrLimit is wrapped by every error that says why a limit cannot be represented.
var ErrLimit = calendar.ErrLimit

// A Limit is how many tokens a bucket holds and how it refills. The zero Limit holds nothing and denies every cost above zero.
// Limits can be compared with ==: two that were made from the same parameters are equal.
type Limit algo.Limit

func limitOrError(l algo.Limit, err error) (Limit, error) { return Limit(l), err }

// NewLimit returns a rate limit: a token bucket that holds burst tokens, and gains the given number of tokens in each
// interval per. With 0 tokens it never refills, and per is ignored. An error wraps ErrLimit and says what is allowed.
func NewLimit(tokens int64, per time.Duration, burst int64) (Limit, error) {
	return limitOrError(algo.NewLimit(tokens, per, burst))
}

// NewQuota returns a quota: a limit that allows this number of tokens in each period.
func NewQuota(tokens int64, p Period) (Limit, error) {
	return limitOrError(algo.NewQuota(tokens, calendar.Period(p)))
}

// NewConcurrent returns a concurrency limit. A slot stays taken until it is released, or until the time hold has
// passed.
func NewConcurrent(slots int64, hold time.Duration) (Limit, error) {
	return limitOrError(algo.NewConcurrent(slots, hold))
}

// NewWindow returns a sliding window: a limit that allows this number of hits in any interval of the given length.
func NewWindow(hits int64, length time.Duration) (Limit, error) {
	return limitOrError(algo.NewWindow(hits, length))
}

// LimitOf returns the limit with this Kind, Rate and Burst.
func LimitOf(kind string, tokens int64, per time.Duration, burst int64) (Limit, error) {
	return limitOrError(algo.LimitOf(kind, tokens, per, burst))
}

// Kind returns the kind of a limit as text, to be stored or sent with the other parameters. It is "" for a rate.
func (l Limit) Kind() string { return algo.Limit(l).Kind() }

// IsQuota reports whether the bucket refills at the end of each period.
func (l Limit) IsQuota() bool { return algo.Limit(l).IsQuota() }

// IsWindow reports whether the limit is a sliding window. FillTime then returns the window's length.
func (l Limit) IsWindow() bool { return algo.Limit(l).IsWindow() }

// Concurrent reports whether it is a concurrency limit.
func (l Limit) Concurrent() bool { return algo.Limit(l).Concurrent() }

// HasLeases reports whether the limit's buckets keep their usage as a list in State.Leases, as concurrency limits and
// windows do.
func (l Limit) HasLeases() bool { return algo.Limit(l).HasLeases() }

// Burst is the number of tokens in a full bucket.
func (l Limit) Burst() int64 { return algo.Limit(l).Burst() }

// Rate returns the refill rate as a reduced fraction. Tokens is 0 if the limit does not refill continuously.
func (l Limit) Rate() (tokens int64, per time.Duration) { return algo.Limit(l).Rate() }

// Refills reports whether an idle bucket becomes full again.
func (l Limit) Refills() bool { return algo.Limit(l).Refills() }

// FillTime returns how long an empty bucket takes to fill at most, rounded up, or Never. For a quota it is the length of the
// current period.
func (l Limit) FillTime() time.Duration { return algo.Limit(l).FillTime(machineClock) }

var machineClock = calendar.NewClock(time.Now)

// Share returns the part of the limit that one of n nodes may spend while it cannot reach the others: 1/n of the rate, and
// 1/n of the burst, quota or slots rounded up. If that rate cannot be represented exactly, it is rounded down, but not to zero.
func (l Limit) Share(n int) Limit { return Limit(algo.Limit(l).Share(n)) }

// Plus returns the quota with this number of additional tokens in each period. Other limits are returned unchanged.
func (l Limit) Plus(tokens int64) Limit { return Limit(algo.Limit(l).Plus(tokens)) }

// Closed returns a quota with the same periods and no tokens. It is for deciding without a bucket: a store cannot save it.
func (l Limit) Closed() Limit { return Limit(algo.Limit(l).Closed()) }

// Period returns the start and the end of the quota's period that contains t.
func (l Limit) Period(t time.Time) (begin, end time.Time) { return algo.Limit(l).Period(t) }

// PeriodAt returns the id of the quota's period that contains t.
func (l Limit) PeriodAt(t time.Time) PeriodID { return PeriodID(algo.Limit(l).PeriodAt(t)) }

// Monthly reports whether the limit is a monthly quota, whose periods can begin on a chosen day: see Billing.AnchorDay.
func (l Limit) Monthly() bool { return algo.Limit(l).Monthly() }

// Billing has the options of a quota whose usage is invoiced. It is not part of [Limit.Kind], so older releases read
// such a bucket as a plain quota.
type Billing struct {
	AnchorDay int           // day on which monthly periods begin (in a shorter month, its last day); 0 for calendar months
	Keep      time.Duration // how long a period's usage stays readable after the period has ended
}

// Billing returns the options of a quota. Other limits have none.
func (l Limit) Billing() Billing { return Billing(algo.Limit(l).Billing()) }

// WithBilling returns the limit with these options. An error wraps ErrLimit.
func (l Limit) WithBilling(b Billing) (Limit, error) {
	return limitOrError(algo.Limit(l).WithBilling(algo.Billing(b)))
}

// Options say how a limit treats checks that find too few tokens. They are not part of [Limit.Kind], so older releases read
// such a bucket without them.
type Options struct {
	MaxWait time.Duration // for a rate: how far ahead a check may reserve tokens
	Lockout time.Duration // how long all checks of a key are denied after its first denial
}

// For returns o without the options that the limit l does not support.
func (o Options) For(l Limit) Options { return Options(algo.Options(o).For(algo.Limit(l))) }

// Options returns the options of the limit.
func (l Limit) Options() Options { return Options(algo.Limit(l).Options()) }

// WithOptions returns the limit with these options. An error wraps ErrLimit.
func (l Limit) WithOptions(o Options) (Limit, error) {
	return limitOrError(algo.Limit(l).WithOptions(algo.Options(o)))
}

// WithoutLockout returns the limit without Options.Lockout, so that a denial does not block the key's later checks.
func (l Limit) WithoutLockout() Limit { return Limit(algo.Limit(l).WithoutLockout()) }

// Preserves reports whether a bucket of the quota billed loses no usage by adopting l: both have the same periods, apart
// from billing days, and l keeps them at least as long.
func (l Limit) Preserves(billed Limit) bool { return algo.Limit(l).Preserves(algo.Limit(billed)) }
