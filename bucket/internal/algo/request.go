package algo

import (
	"time"

	"github.com/tokenring/tokenring/bucket/internal/calendar"
	"github.com/tokenring/tokenring/bucket/internal/ledger"
)

// A Request is one operation on a bucket. Fields without a comment are those of the same name in bucket.Take.
type Request struct {
	Op      Op
	Charge  bool // the decision says whether the bucket is in debt; set for OpCharge, and possible for OpRefund
	Own     bool
	Replace bool
	Planned bool
	Held    bool
	Locks   bool
	// decidesByTime says that the bucket keeps its limit while that of the request decides: see planKind.translates.
	decidesByTime bool

	Limit   Limit
	Version uint64
	Since   int64

	Tier      Tier
	NamedDay  uint8  // bucket.Take.AnchorDay
	NamedPlan string // bucket.Take.NamedPlan

	Cost    int64 // tokens; negative for a refund, a reset or a release
	DryCost int64
	MaxWait time.Duration
	Lease   ledger.LeaseID
	Period  calendar.PeriodID
	Age     time.Duration
	Timeout time.Duration
	Applied int64

	Writer ledger.Writer // under which the change is recorded; 0 keeps no ledger
	Strays StrayLimit    // needed for OpRelease with a Writer
}

// A StrayLimit bounds the tombstones for releases of unknown leases.
type StrayLimit interface {
	AdmitStray(now calendar.Moment) bool
}

// A Response is the result of a request.
type Response struct {
	Decision
	Used   int64             // tokens of a quota
	Period calendar.PeriodID // of a quota
	End    int64             // of that period, in Unix nanoseconds

	LockBegan bool // this request has locked the key
	Redeemed  bool // a credit has offset this charge
}

// A Change says what an operation has done to a cell, and so what a replica needs. The zero value is no change.
type Change struct {
	Scope Scope
	lease ledger.Lease  // of a concurrency limit, which spares an allocation
	hits  ledger.Leases // of a window
}

// A Scope is the part of a cell that has changed.
type Scope uint8

// The scopes.
const (
	Unchanged     Scope = iota
	LevelChanged        // a replica can follow with FollowLevel
	LeasesChanged       // with FollowLease
	AllChanged          // only with Import
)

// Leases yields the leases that were added or renewed, and released ones as expired. Scope must be LeasesChanged.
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

// changedIf returns a change of the whole cell, or none.
func changedIf(all bool) Change {
	if all {
		return Change{Scope: AllChanged}
	}
	return Change{}
}

// deniable reports whether the request consumes tokens or slots, or is a dry run of that.
func (req *Request) deniable() bool { return req.DryCost > 0 || req.Op.Consumes() }

// wanted returns the cost of the request, or that of its dry run.
func (req *Request) wanted() int64 { return req.Cost + req.DryCost }

// retryCost returns how many tokens the bucket needs for the next check like this one. After a charge that is one.
func (req *Request) retryCost() int64 {
	if req.Charge {
		return 1
	}
	return req.wanted()
}

// ageSlack allows for the time that an owed charge and its refund spend on the network, which their ages do not include. A
// charge that takes longer than Timeout is sent again, and a refund that has overtaken it is set against it then.
func (req *Request) ageSlack() time.Duration { return max(req.Timeout, 100*time.Millisecond) }

// owedSince returns the Unix time of Age in nanoseconds. Time on the network makes it later, never earlier.
func (req *Request) owedSince(now calendar.Moment) int64 {
	return now.Clock.UnixNano() - int64(req.Age)
}
