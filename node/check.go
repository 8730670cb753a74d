package node

import (
	"fmt"
	"strconv"
	"strings"
	"time"

	"github.com/tokenring/tokenring/bucket"
	"github.com/tokenring/tokenring/node/internal/fallback"
	"github.com/tokenring/tokenring/node/internal/kinds"
	"github.com/tokenring/tokenring/node/limits"
)

// A Check is a client's request: may this key take so many tokens from this limit? The front end that creates it has
// already verified that the client may use this key, and that key and cost are within their bounds.
type Check struct {
	Limit string       // name of the limit, or "" for the default limit; for inline limits see Bucket
	Key   string       // the subject that is limited, such as a user id or an IP address
	Cost  int64        // tokens to take; 0 only peeks, and a negative cost refunds
	Rule  bucket.Limit // the parameters of the limit if Inline is set
	// Bucket names the bucket of an inline limit, which is otherwise named after the limit's parameters. Rule then
	// replaces the parameters that the bucket has, and the bucket keeps its usage. Bucket must not be the name of a
	// defined limit. With Bucket, Limit may be a name passed to SetOthers: the metrics and the answer then use that
	// name.
	Bucket string
	// Inline says that the check carries its limit in Rule, instead of naming a defined one.
	Inline bool
	Shadow bool // with Inline and Bucket: the limit denies nothing, and only reports what it would have denied
	// Identified says that the key follows the limit's field identify, as in the request of a gateway.
	Identified bool
	// Unenforced says that the caller ignores a denial. The answer is unchanged, but the metrics count the check as
	// allowed, and as one that would have been denied.
	Unenforced bool
	// Charge takes the tokens even if the bucket has too few, since they were already spent. The check is denied if that
	// overdraws the bucket. With a negative Cost, it is a refund that also counts while reservations wait, and is never denied.
	Charge bool
	// Joint links this check to the next one in the call, to form a multi-limit check. Either all of its parts are
	// allowed, or nothing is taken for any of them, and they all get the same answer. The parts must have different
	// buckets, inline parts need a Bucket, and refunds cannot be mixed with takes.
	Joint bool
	// Apart gives each part of a multi-limit check its own answer, with the verdict and the remaining tokens of its own
	// limit. It must be set on all parts or on none.
	Apart bool
	// Itemized also gives each part its own answer, but unlike with Apart, the metrics count the parts as one check.
	// [Verdict] returns their combined answer.
	Itemized bool
	// Literal says that an untrusted client has chosen Key. A secret limit (one that stores only digests of its keys)
	// then hashes the key even if it already looks like a digest, so that the digests that operators can see do not work
	// as credentials.
	Literal bool
	// Period restricts a refund to the quota period that an earlier answer has named. It is 0 for the current period.
	Period bucket.PeriodID
	// Plan (such as "free" or "pro") and AnchorDay (the day of the month on which a monthly quota resets) choose among
	// the variants of a defined limit, unless the key's override chooses them. Both are optional.
	Plan      string
	AnchorDay int
	// DryCost makes a check with Cost 0 a dry run. The answer has the verdict, RetryAfter and Wait that a check with
	// this cost would get, and otherwise the numbers of a peek.
	DryCost int64
	// MaxWait lets a check of a rate limit reserve tokens that refill within this time, capped by the limit's max_wait. The
	// caller must then sleep for Answer.Wait. The parts of a multi-limit check may have it if they are colocated rates with
	// one key, and then get one wait.
	MaxWait time.Duration
	// Pause, if above 0, denies the key for this time, capped by the limit's max_pause. Cost must be 0. In a multi-limit
	// check it applies to the limits that have a max_pause.
	Pause time.Duration
	// Standby may give a denied check the tokens that another caller has reserved and then abandoned. It may be nil, and
	// is ignored if the call has multi-limit checks.
	Standby Standby
	// Recall marks an operator's check. It reaches the bucket even if the key is banned, and a quota fills in Answer.Customer.
	Recall bool

	isPart       bool           // it is one of several limits of a check; unlike Joint, this is also set on the last one
	inOneStep    bool           // one owner decides all parts of its check together: see colocated.go
	held         bool           // the tokens may yet be refunded, if another limit of the same check denies: see bucket.Take.Held
	lease        bucket.LeaseID // the lease to acquire, renew or release, for a concurrency limit
	keyFromLease bool           // Key comes from a lease, and is used as it is, even if the limit has begun to hash its keys since
	// bypassCache sends the check to its owner even if this node has cached a denial for the key, which may be out of
	// date.
	bypassCache bool
	// A multi-limit check peeks at its buckets before it takes tokens. These two record that the peek found too few
	// tokens, or that the owner did not respond to it.
	peekFoundTooFew, peekFailed bool
}

// Op returns the operation that the check requests. For a concurrency limit, the node later turns OpTake into OpAcquire.
func (c *Check) Op() bucket.Op {
	if c.Pause > 0 {
		return bucket.OpPause
	}
	return bucket.OpOf(c.Cost, c.Charge, c.lease)
}

// Settles reports whether the check charges for a request that was already served, so that a denial blocks no request.
// A charge with Check.Bucket does not count: it comes from Envoy, which may enforce the answer.
func (c *Check) Settles() bool { return c.Charge && c.Bucket == "" }

// wantsTokens reports whether a check requests tokens or a concurrency slot, or is a dry run of such a request.
func (c *Check) wantsTokens() bool { return c.Cost > 0 || c.DryCost > 0 }

// bucketKey returns the key of the check's bucket under a rule. For a secret limit that is a digest of Check.Key.
func (c *Check) bucketKey(r *limits.Rule) string {
	switch {
	case c.keyFromLease:
		return c.Key
	case c.Literal && r.Secret && bucket.IsDigest(c.Key):
		return bucket.Digest(c.Key)
	}
	return r.Key(c.Key)
}

// A Standby keeps reservations that their callers have abandoned. Their tokens are already taken, so they can serve a
// check that was denied because its bucket has no more tokens to reserve.
type Standby interface {
	// Claim hands an abandoned reservation to a denied check, and returns how long it has to wait. ok is false if there is none.
	Claim(c *Check, denial *Answer) (wait time.Duration, ok bool)
}

// An Answer is the response to one check. Every check gets one, even if nodes have failed. Err is set only if the check
// is invalid or its caller has given up.
type Answer struct {
	bucket.Decision
	bucket.Usage                   // set for a quota, unless Degraded is true
	Limit         string           // name of the limit, or InlineLimit or UnknownLimit
	Key           string           // the bucket's key, which is a digest if the limit is secret
	Plan          string           // the plan whose parameters were used, or ""
	Node          string           // id of the node that decided
	FillTime      time.Duration    // how long an empty bucket of the limit takes to fill, or bucket.Never
	Lease         string           // the token that releases or renews the acquired slots of a concurrency limit: see Node.Release
	BannedFor     time.Duration    // time until the key's ban ends, or bucket.Never; 0 if the key is not banned
	Customer      *bucket.Customer // the key's plan and billing day, with Check.Recall; nil if the owner runs an older release
	minDeniedCost int64            // for a peek that the owner did not answer: the smallest cost that was denied recently, or 0
	notice        *notice          // usage alerts (such as 80 % of a quota) that may be due once the answer is final

	// The one-byte fields are adjacent to avoid padding, since batches in flight hold many answers.
	Kind         Kind             // the kind of the limit, such as Rate or Quota
	Unlimited    bool             // the limit allows everything, so the numbers in Decision have no meaning
	Degraded     bool             // the owner did not respond in time, so its replica or the failure policy has decided
	ShadowDenied bool             // the limit would have denied the check, but is in shadow mode
	Shadow       bool             // the limit is in shadow mode (counted but not enforced), so the client need not obey its numbers
	HasLockout   bool             // the limit locks a key out for a while after a denial
	CanPause     bool             // the limit has a max_pause, so that a check may have a Pause
	Colocated    bool             // the limit has colocate_with: see Node.ColocateWith
	withheld     bool             // nothing was taken, because another limit of the same check has denied it
	undoPurpose  fallback.Purpose // with Degraded: where the tokens were counted, and so where a rollback must refund them
	owed         bool             // the take is queued for its owner, and Period is the one in which it will count
	unenforced   bool             // the caller ignores a denial: see Check.Unenforced
	settles      bool             // the check charges for a request that was already served: see Check.Settles
	metered      bool             // the quota has counted the tokens even if it had too few: see limits.Rule.Metered
	unknownPlan  bool             // the caller or an override has named a plan that the limit lacks
	decisive     bool             // of the limits in a multi-limit check, this one provides the combined answer: see Verdict

	Err error
}

// isDenial reports whether the metrics treat an answer without an error as a denial. It ignores whether the caller
// enforces the denial.
func (a *Answer) isDenial() bool { return !a.Allowed && !a.settles }

// isShadowDenial reports whether an answer would have been a denial if its limit were not in shadow mode.
func (a *Answer) isShadowDenial() bool { return a.ShadowDenied && !a.settles }

// A Kind is the algorithm of a limit. The kinds differ in how used tokens become available again.
type Kind uint8

// The kinds of limits.
const (
	Rate       = Kind(kinds.Rate)       // tokens refill continuously
	Quota      = Kind(kinds.Quota)      // all tokens return when the period ends
	Concurrent = Kind(kinds.Concurrent) // a concurrency limit: each slot returns when its lease is released or expires
	Window     = Kind(kinds.Window)     // a sliding window: each hit expires one window length after it was counted
)

func kindOf(l bucket.Limit) Kind { return Kind(kinds.Of(l)) }

func (k Kind) row() *kinds.Row { return &kinds.Table[k] }

// Reserved limit names: see package limits.
const (
	DefaultLimit = limits.DefaultName
	InlineLimit  = limits.InlineName
	UnknownLimit = limits.UnknownName
)

// limitName returns the name of the limit that a check is for. All limits that checks carry inline share one name.
func limitName(c *Check) string {
	switch {
	case c.Inline:
		return InlineLimit
	case c.Limit == "":
		return DefaultLimit
	}
	return c.Limit
}

// An UnknownLimitError says that a check named a limit that is not defined.
type UnknownLimitError struct{ Name string }

func (e *UnknownLimitError) Error() string {
	return fmt.Sprintf("limit %q is not defined", e.Name)
}

// An AnchorError says that a check has named a billing day (Check.AnchorDay) that is out of range, or that none of its
// limits is a monthly quota that supports billing days.
type AnchorError struct{ Limit string }

func (e *AnchorError) Error() string {
	return fmt.Sprintf("anchor_day: limit %q has no such billing day: expected a monthly quota that sets anchor_day, "+
		"and a day from 1 to %d", e.Limit, bucket.MaxAnchorDay)
}

// A WaitError says that a check has set MaxWait where tokens cannot be reserved: on a limit that is not a rate, or in a
// multi-limit check that is not decided in one step.
type WaitError struct{ Limit string }

func (e *WaitError) Error() string {
	return fmt.Sprintf("max_wait_ms: limit %q has no reservations: expected a limit with a rate, whose tokens come back one by one", e.Limit)
}

// A jointWaitError is a WaitError that says why the limits of a multi-limit check cannot wait together.
type jointWaitError struct {
	*WaitError
	reason string
}

func (e jointWaitError) Unwrap() error { return e.WaitError }

func (e jointWaitError) Error() string {
	return "max_wait_ms: several limits wait together only if one node decides them in one step, " + e.reason
}

// inlineName returns the name under which a store keeps the buckets of a limit that a check carries inline. The name
// consists of the limit's parameters, so different parameters get different buckets. It contains spaces, so it cannot
// collide with the name of a defined limit.
func inlineName(l bucket.Limit) string {
	if kind := l.Kind(); kind != "" {
		return fmt.Sprintf("%s %d %s", InlineLimit, l.Burst(), kind)
	}
	tokens, per := l.Rate()
	return fmt.Sprintf("%s %d/%d %d", InlineLimit, tokens, per.Nanoseconds(), l.Burst())
}

// parseInlineName reverses inlineName for a limit that is not a rate. s is the name without its prefix InlineLimit and
// the space after that.
func parseInlineName(s string) (bucket.Limit, error) {
	burst, kind, _ := strings.Cut(s, " ")
	n, err := strconv.ParseInt(burst, 10, 64)
	if err != nil {
		return bucket.Limit{}, err
	}
	return bucket.LimitOf(kind, 0, 0, n)
}
