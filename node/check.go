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

// A Check is what a client asks: may this key take so many tokens of this limit? The front end that makes it
// has already verified that the client may ask for this key, and that key and cost are within their bounds.
type Check struct {
	Limit string       // name of the limit, "" for the default one; see Bucket for inline limits
	Key   string       // who is limited
	Cost  int64        // tokens to take; 0 only looks, below 0 gives back
	Rule  bucket.Limit // the limit itself if Inline is set
	// Bucket names the bucket of an inline limit, in place of its figures. The figures then replace those
	// that the bucket has, and what was used stays. It must not be the name of a limit. Limit can then be a name
	// that SetOthers has announced: the check is counted and answered under it.
	Bucket string
	// Inline says that the check brings its limit along instead of naming one.
	Inline bool
	Shadow bool // with Bucket: the limit is in shadow mode, so it denies nothing
	// Unenforced says that the caller ignores a denial. The answer is unchanged, but a denial is counted as a shadow denial.
	Unenforced bool
	// Charge takes the tokens even if the bucket has too few, since they were already spent. The check is
	// denied if the bucket then owes tokens.
	Charge bool
	// Joint says that the next check of the call belongs to this one. Checks that belong together are all
	// allowed, or nothing is taken for any of them, and they get the same answer. They must have different
	// buckets, inline ones need a Bucket, and a refund does not go with a take.
	Joint bool
	// Apart is set for all or none of the checks that belong together. Each then has an answer of its own: what
	// its limit says, and what that has left.
	Apart bool
	// Itemized is like Apart, but the checks count as one, and [Verdict] gives the answer that they would have shared.
	Itemized bool
	// Literal says that an untrusted client has chosen Key. A secret limit then hashes it even if it is a digest,
	// so that the digests which operators see do not work as credentials.
	Literal bool
	// Period is that of an earlier answer. A refund with it changes no other period of a quota.
	Period bucket.PeriodID
	// Plan and AnchorDay choose among the plans and billing days of a named limit, unless an override does. They may be ""
	// and 0.
	Plan      string
	AnchorDay int
	// DryCost makes a check with Cost 0 a dry run. It gets the verdict, RetryAfter and Wait of a check with this cost, and the
	// other figures of a peek.
	DryCost int64
	// MaxWait lets a check of one rate reserve its tokens, as far as the limit's max_wait allows. The caller has to sleep for
	// Answer.Wait.
	MaxWait time.Duration
	// Standby gets a denial before it is counted, unless the call has joint checks. It may be nil.
	Standby Standby
	// Recall is for operators. The check reaches the bucket of a banned key, and a quota fills in Answer.Customer.
	Recall bool

	held         bool           // see bucket.Take.Held
	lease        bucket.LeaseID // of a concurrent limit
	keyFromLease bool           // Key comes from a lease, and names its bucket even if the limit has become secret since
	// uncached says that a cached denial may be out of date, so the owner is asked. It is only set for takes.
	bypassCache bool
	// Of a part of a multi-limit check: its peek has found too few tokens at the owner, or has got no response.
	peekFoundTooFew, peekFailed bool
}

// Op returns the operation that the check requests. The node turns a take of a concurrency limit into an acquire.
func (c *Check) Op() bucket.Op { return bucket.OpOf(c.Cost, c.Charge, c.lease) }

// Settles reports whether the check charges for a request that was served, so that its answer denies nobody. A charge with
// Check.Bucket comes from Envoy, which may enforce the answer, so it does not count as one.
func (c *Check) Settles() bool { return c.Charge && c.Bucket == "" }

// asks reports whether a check wants tokens or a slot, or is a dry run of that.
func (c *Check) wantsTokens() bool { return c.Cost > 0 || c.DryCost > 0 }

// keyUnder returns the key of the check's bucket.
func (c *Check) bucketKey(r *limits.Rule) string {
	switch {
	case c.keyFromLease:
		return c.Key
	case c.Literal && r.Secret && bucket.IsDigest(c.Key):
		return bucket.Digest(c.Key)
	}
	return r.Key(c.Key)
}

// A Standby has reservations that other callers have abandoned. Their tokens are taken already, so they can serve a check that
// finds the queue of its bucket full.
type Standby interface {
	// Claim returns how long a denied check has to wait for such a reservation, or false if it gets none.
	Claim(c *Check, denial *Answer) (wait time.Duration, ok bool)
}

// An Answer is the reply to one check. Every check gets one, even if nodes have failed. Err is set only if
// the client has asked for something impossible or has given up.
type Answer struct {
	bucket.Decision
	bucket.Usage                   // of a quota, unless the answer is degraded
	Limit         string           // name of the limit, or InlineLimit or UnknownLimit
	Key           string           // of the bucket: a digest if the limit is secret
	Plan          string           // that applied, or ""
	Node          string           // id of the node that decided
	FillTime      time.Duration    // in which an empty bucket of the limit fills, or bucket.Never
	Lease         string           // by which the slots of a concurrency limit are released: see Node.Release
	BannedFor     time.Duration    // until the ban of the key ends, or bucket.Never; 0 if it has none
	Customer      *bucket.Customer // see Check.Recall; nil from an older owner
	minDeniedCost int64            // of a degraded peek: the smallest cost that was denied lately, or 0
	notice        *notice          // that the take calls for, until the answer is final

	// The fields of one byte are together, since batches in flight hold many answers.
	Kind         Kind             // of the limit
	Unlimited    bool             // the limit allows everything, so Decision has no figures
	Degraded     bool             // the owner was late, so the replica has denied or the failure policy has decided
	ShadowDenied bool             // the limit would have denied the check, but is in shadow mode
	Shadow       bool             // the limit is in shadow mode, so its numbers do not bind the client
	HasLockout   bool             // the limit locks keys that it denies
	undoPurpose  fallback.Purpose // of the refund that rolls a degraded take back
	unenforced   bool             // see Check.Unenforced
	settles      bool             // see Check.Settles
	metered      bool             // the quota has counted the tokens even if it had too few: see Rule.Metered
	unknownPlan  bool
	decisive     bool // see Verdict

	Err error
}

// isDenial reports whether an answer without an error is counted as a denial, whether or not its caller enforces it.
func (a *Answer) isDenial() bool { return !a.Allowed && !a.settles }

// isShadowDenial reports whether only shadow mode has kept an answer from being a denial.
func (a *Answer) isShadowDenial() bool { return a.ShadowDenied && !a.settles }

// A Kind says how the tokens of a limit come back.
type Kind uint8

// The kinds of limits.
const (
	Rate       = Kind(kinds.Rate)       // one after another
	Quota      = Kind(kinds.Quota)      // all together, when the period ends
	Concurrent = Kind(kinds.Concurrent) // each when its check ends; they are called places
	Window     = Kind(kinds.Window)     // each when it is as old as the window is long; they are called hits
)

func kindOf(l bucket.Limit) Kind { return Kind(kinds.Of(l)) }

func (k Kind) row() *kinds.Row { return &kinds.Table[k] }

// Names of limits with a meaning of their own, see package limits.
const (
	DefaultLimit = limits.DefaultName
	InlineLimit  = limits.InlineName
	UnknownLimit = limits.UnknownName
)

// limitOf returns the name of the limit that a check is for. All inline limits share one name.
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

// An AnchorError says that a check has named a billing day, and that none of its limits has such a day.
type AnchorError struct{ Limit string }

func (e *AnchorError) Error() string {
	return fmt.Sprintf("anchor_day: limit %q has no such billing day: expected a monthly quota that sets anchor_day, "+
		"and a day from 1 to %d", e.Limit, bucket.MaxAnchorDay)
}

// A WaitError says that a check has offered to wait where nothing can be reserved.
type WaitError struct{ Limit string }

func (e *WaitError) Error() string {
	return fmt.Sprintf("max_wait_ms: limit %q has no reservations: expected a single limit with a rate, whose tokens come back one by one", e.Limit)
}

// inlineName returns the name under which a store keeps the buckets of an inline limit. It is made of the
// figures of the limit, so other figures mean another bucket. With its spaces it is no valid name for a
// limit.
func inlineName(l bucket.Limit) string {
	if kind := l.Kind(); kind != "" {
		return fmt.Sprintf("%s %d %s", InlineLimit, l.Burst(), kind)
	}
	tokens, per := l.Rate()
	return fmt.Sprintf("%s %d/%d %d", InlineLimit, tokens, per.Nanoseconds(), l.Burst())
}

// limitNamed returns the inline limit without a rate whose name ends with this text.
func parseInlineName(s string) (bucket.Limit, error) {
	burst, kind, _ := strings.Cut(s, " ")
	n, err := strconv.ParseInt(burst, 10, 64)
	if err != nil {
		return bucket.Limit{}, err
	}
	return bucket.LimitOf(kind, 0, 0, n)
}
