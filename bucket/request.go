package bucket

import "time"

// A request is one operation on a bucket. Fields without a comment are those of the same name in bucket.Take.
type request struct {
	Op      Op
	Charge  bool // the decision says whether the bucket is in debt; set for OpCharge, and possible for OpRefund
	Own     bool
	Replace bool
	Planned bool
	// translated says that the bucket keeps its limit while that of the request decides: see planKind.translates.
	translated bool

	Limit   Limit
	Version uint64
	Since   int64

	Cost    int64 // tokens; negative for a refund, a reset or a release
	DryCost int64
	MaxWait time.Duration
	Lease   LeaseID
	Period  PeriodID
	Age     time.Duration
	Applied int64

	Writer Writer     // under which the change is recorded; 0 keeps no ledger
	Strays strayLimit // needed for OpRelease with a Writer
}

// A strayLimit bounds the tombstones for releases of unknown leases.
type strayLimit interface{ AdmitStray(now moment) bool }

// A response is the result of a request.
type response struct {
	Decision
	Used   int64    // tokens of a quota
	Period PeriodID // of a quota
}

// A change says what an operation has done to a cell, and so what a replica needs. The zero value is no change.
type change struct {
	Scope scope
	lease lease  // if only one has changed, which spares an allocation
	hits  leases // otherwise
}

// A scope is the part of a cell that has changed.
type scope uint8

// The scopes.
const (
	unchanged     scope = iota
	levelChanged        // a replica can follow with FollowLevel
	leasesChanged       // with FollowLease
	allChanged          // only with Import
)

// Leases yields the leases that were added or renewed, and released ones as expired.
func (c *change) Leases(yield func(lease) bool) {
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
func changedIf(all bool) change {
	if all {
		return change{Scope: allChanged}
	}
	return change{}
}

// deniable reports whether the request consumes tokens or slots, or is a dry run of that.
func (req *request) deniable() bool { return req.DryCost > 0 || req.Op.Consumes() }

// wanted returns the cost of the request, or that of its dry run.
func (req *request) wanted() int64 { return req.Cost + req.DryCost }

// waitsFor returns how many tokens the bucket needs for the next check like this one. After a charge that is one.
func (req *request) waitsFor() int64 {
	if req.Charge {
		return 1
	}
	return req.wanted()
}

// owedSince returns the Unix time of Age in nanoseconds. Time on the network makes it later, never earlier.
func (req *request) owedSince(now moment) int64 { return now.clock.now() - int64(req.Age) }
