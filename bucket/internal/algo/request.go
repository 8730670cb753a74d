package algo

import (
	"time"

	"github.com/tokenring/tokenring/bucket/internal/calendar"
	"github.com/tokenring/tokenring/bucket/internal/ledger"
)

// A Request is one operation on a bucket. Fields without a comment are explained in bucket.Take.
type Request struct {
	Op      Op
	Charge  bool // the decision reports whether the bucket is in debt; set for OpCharge, optional for OpRefund
	Own     bool
	Replace bool
	Planned bool
	Held    bool
	Locks   bool
	// decidesByTime says that the request's limit decides, while the bucket keeps its own: see Cell.decideByTime.
	decidesByTime bool
	// hasPause says that the bucket has a pause, and pauseLeft is the time until its end, negative afterwards: see pause.go.
	hasPause  bool
	pauseLeft time.Duration

	Limit   Limit
	Version uint64
	Since   int64

	Tier      Tier
	NamedDay  uint8  // the billing day that the caller has named, or 0
	NamedPlan string // the plan that the caller has named: see bucket.Take.NamedPlan

	Cost    int64 // tokens; negative for a refund, a reset or a release
	DryCost int64
	MaxWait time.Duration
	Start   time.Duration // for a take of a rate: how long it has to wait at least, because of another limit
	Pause   time.Duration
	Lease   ledger.LeaseID
	Period  calendar.PeriodID
	Age     time.Duration
	Timeout time.Duration
	Applied int64

	Writer ledger.Writer // the id under which the change is recorded for merges; 0 keeps no ledger
	Strays StrayLimit    // required for OpRelease if Writer is set
}

// A StrayLimit bounds how many releases of unknown leases are recorded, since any client can make them up.
type StrayLimit interface {
	AdmitStray(now calendar.Moment) bool
}

// A Response is the result of a request.
type Response struct {
	Decision
	Used   int64             // for a quota: the tokens used in the current period
	Period calendar.PeriodID // for a quota: the current period
	End    int64             // for a quota: the end of the current period, in Unix nanoseconds

	LockBegan bool // this request has started a lockout or a pause
	Redeemed  bool // this late charge was offset against a refund that had arrived before it
}

// A Change says what an operation has done to a cell, and so what a replica needs. The zero value is no change.
type Change struct {
	Scope Scope
	lease ledger.Lease  // the changed lease of a concurrency limit; not a slice, to avoid an allocation
	hits  ledger.Leases // the added or refunded hits of a window
}

// A Scope is the part of a cell that has changed.
type Scope uint8

// The scopes.
const (
	Unchanged     Scope = iota
	LevelChanged        // only the level; a replica applies it with FollowLevel
	LeasesChanged       // only some leases; a replica applies them with FollowLease
	AllChanged          // anything else; a replica needs the whole state, with Import
)

// Leases yields the leases that were added, renewed or released. A released lease appears as expired. Scope must be
// LeasesChanged.
func (c *Change) Leases(yield func(ledger.Lease) bool) {
	if c.hits == nil {
		yield(c.lease)
	}
	for _, hit := range c.hits {
		if !yield(hit) {
			return
		}
	}
}

// changedIf returns a Change of the whole cell if all is true, and otherwise no change.
func changedIf(all bool) Change {
	if all {
		return Change{Scope: AllChanged}
	}
	return Change{}
}

// deniable reports whether the request can be denied: it consumes tokens or slots, or is a dry run.
func (req *Request) deniable() bool { return req.DryCost > 0 || req.Op.Consumes() }

// wanted returns the cost of the request, or that of its dry run.
func (req *Request) wanted() int64 { return req.Cost + req.DryCost }

// retryCost returns the number of tokens for which RetryAfter is computed: the request's cost, or 1 after a charge.
func (req *Request) retryCost() int64 {
	if req.Charge {
		return 1
	}
	return req.wanted()
}

// ageSlack is the tolerance for deciding whether a charge that is delivered late was made before a refund. Age leaves
// out the time on the network, and Timeout bounds that time: a charge that takes longer is sent again, and the retry is
// then offset against the refund.
func (req *Request) ageSlack() time.Duration { return max(req.Timeout, 100*time.Millisecond) }

// issuedAt returns when the client made an operation that is delivered late, in Unix nanoseconds. The time on the
// network makes the result too late, never too early.
func (req *Request) issuedAt(now calendar.Moment) int64 {
	return now.Clock.UnixNano() - int64(req.Age)
}
