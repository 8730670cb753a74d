package bucket

import (
	"time"

	"github.com/tokenring/tokenring/bucket/internal/algo"
	"github.com/tokenring/tokenring/bucket/internal/calendar"
	"github.com/tokenring/tokenring/bucket/internal/ledger"
)

// MaxCost is the largest number of tokens that one check may take or give back.
const MaxCost = 1_000_000_000

// Reset is the cost that fills a bucket completely, whatever it misses.
const Reset = -1 << 62

// Unlock is the cost that ends a lockout, and leaves the usage as it is.
const Unlock = Reset + 1

// A Take is one check as a store sees it. It carries the limit itself: the node that was asked has looked up
// its name, and a store knows no limits by name.
type Take struct {
	Partition int    // its number, below Config.Shards
	Name      string // of the limit; with Key it names the bucket
	Key       string
	Limit     Limit
	Version   uint64 // of Limit; a bucket adopts only a newer limit than its own
	Cost      int64  // tokens to take; 0 only looks, below 0 gives back
	// Own says that Limit comes from the limits of this node, not from the node that sent the check. The
	// bucket then adopts it in place of a different limit of the same version.
	Own bool
	// Charge takes the tokens even if the bucket has too few, since they were already spent. The check is denied
	// if the bucket then owes tokens.
	Charge bool
	// Replace decides the check by Limit, even if that of the bucket has a newer version. What was used stays: of a
	// quota its tokens, and of a rate the time until the bucket is full.
	Replace bool
	Lease   LeaseID // of a concurrent limit: names the place that is taken, renewed (cost 0) or given back (below 0)
	Repeat  bool    // the take may have been applied already, so only a receiver that knows ids may get it
	// Planned says that Limit can change without a new version: by a plan, a billing day or an override that expires. The
	// bucket adopts it, and keeps the tokens that were used.
	Planned bool

	// Held marks a take that another limit of its check may still deny, and later the refund or the charge of nothing that
	// settles it. No lock begins in between.
	Held bool
	// Locks makes a denied charge begin a lock. It stands for a take that a quota in shadow mode has to count.
	Locks bool
	// Recall asks a quota for Outcome.Customer.
	Recall bool
	// DropIfLate says that the sender denies the take if no response comes in time, so it must not count after that.
	DropIfLate bool
	// Advisory lets a dry run read its bucket in any partition, also in a replica. It changes nothing there, and is allowed if
	// there is no bucket.
	Advisory bool
	// Notices asks a quota for Outcome.Notice.
	Notices bool

	// The billing day and the plan that the caller has named. The owner needs them to choose from its own limit, which may be
	// newer. A quota remembers the day.
	AnchorDay uint8
	Plan      string
	Tier      Tier

	// Swap makes a peek with Notices change the notice. It may be nil.
	Swap *NoticeSwap

	// DryCost makes a peek a dry run: it gets the verdict, RetryAfter and Wait of a take with this cost.
	DryCost int64
	// MaxWait lets a take of a rate reserve tokens that come back within that time, and within Options.MaxWait.
	MaxWait time.Duration

	Since  int64    // Unix nanoseconds of the edit that made Limit, rounded down to seconds; 0 if that is not known
	Period PeriodID // of a refund: the period in which its tokens were taken; 0 for the current one
	ID     OpID     // lets another node or Redis apply the take once, however often it arrives

	// Age is how long ago a client was told that the operation is owed, or 0. Refunds and resets may have overtaken it.
	Age time.Duration
	// Timeout is the forward timeout if Age is set. Age lacks the time on the network, so a store allows that long for it.
	Timeout time.Duration
	// Applied is what an earlier attempt has cost. Cost is 0 then. An owed charge sets that much against the excess of a refund, so
	// it has Applied only if all earlier attempts were Outcome.Redeemable.
	Applied int64
}

// A Tier says where the limit of a take comes from, so that a quota can remember it. The zero Tier stands for the parameters of
// the limit itself.
type Tier struct {
	Plan      string // that applies
	Grant     int64  // tokens of the quota that were granted
	Override  bool   // the parameters are those of an override
	Unlimited bool   // the quota only counts
	KeepsDay  bool   // the billing day is only the limit's default, so one that the key remembers wins
	StandIn   bool   // the limit only serves to reach the bucket, as that of a blocked key does, and is not remembered
}

// A Customer is what the bucket of a quota remembers of its key.
type Customer struct {
	Plan      string // that applied last
	Named     string // the plan that the last take or charge has named, which applies without an override
	AnchorDay int    // that a caller has named last, or 0
	PeriodEnd int64  // Unix nanoseconds
}

// A Notice is a number that the bucket of a quota keeps for the nodes until its period ends. They record in it which thresholds they
// have reported.
type Notice struct {
	Value   int64 // not negative; 0 at first
	Known   bool  // false without Take.Notices, and from the owner of an older release
	Swapped bool  // Take.Swap has set Value
}

// A NoticeSwap sets Notice.Value to To if it is From, and if the period has not ended.
type NoticeSwap struct {
	From, To int64
	Period   PeriodID
}

// An OpID names one operation that is sent over the network. The zero OpID names none.
type OpID struct {
	Stream uint64 // random, for one sender and one receiver
	Seq    uint64 // counts the operations of the stream from 1

	// Only the sender knows these.
	To   uint64 // boot of the receiver
	Sent int64  // of a Repeat: Unix nanoseconds, no later than the first attempt
}

// A LeaseID names the slots that one check has taken. The node that receives the check draws it at random: so a check that is
// sent twice takes one slot, and nobody else can guess it.
type LeaseID [16]byte

// A Decision is the answer to one check.
type Decision struct {
	Allowed    bool
	Burst      int64         // tokens in a full bucket, by the limit that the bucket obeys
	Remaining  int64         // whole tokens left, from 0 to Burst
	RetryAfter time.Duration // time until this cost can be allowed; 0 if it was allowed, or Never
	ResetAfter time.Duration // time until the bucket is full, or Never
	Wait       time.Duration // that the caller of an allowed take has to wait for its tokens: see Take.MaxWait
	LockedFor  time.Duration // time until the lockout of the key ends; 0 if it is not locked
}

// An Outcome is the answer of a store to one check: a decision, or an error that says why there is none.
type Outcome struct {
	Decision
	Err error
	Usage
	Customer  *Customer // nil without Take.Recall
	Notice    Notice
	LockBegan bool // this take has locked the key; owners of older releases do not say so
	// Redeemable says that a take with an ID has found the excess of a refund in a quota, and has used none of it. A repeat that is
	// owed may still do so. Only a store in memory sets it, since Redis recognizes repeats by itself.
	Redeemable bool
	// Exhausted can be set with an error. The owner decides nothing for now, but knows that its bucket would deny the take.
	Exhausted bool
	// Unchanged is set if a replica denies an advisory dry run for tokens that a take may have got so long ago. It is 0 if the key
	// is locked or in debt, or if the replica does not remember its last change.
	Unchanged time.Duration
}

// set fills in the outcome of a take from the response of a bucket that remembers these tiers.
func (o *Outcome) set(t *Take, r *algo.Response, tiers algo.Tiers) {
	o.Decision = Decision(r.Decision)
	o.Usage = Usage{r.Used, PeriodID(r.Period)}
	o.LockBegan = r.LockBegan
	if t.Recall && r.Period != 0 {
		last := tiers.Last()
		o.Customer = &Customer{Plan: last.Plan, Named: last.Named, AnchorDay: int(last.Day), PeriodEnd: r.End}
	}
	if t.Notices && r.Period != 0 {
		o.Notice = Notice{Value: tiers.Notice(r.End), Known: true}
	}
}

// fill decodes the take into a zero request.
func (t *Take) fill(req *algo.Request) {
	req.Op = algo.Op(t.Op())
	req.Charge = t.Charge
	req.Own = t.Own
	req.Replace = t.Replace
	req.Planned = t.Planned
	req.Limit = algo.Limit(t.Limit)
	req.Version = t.Version
	req.Since = t.Since
	req.Cost = t.Cost
	req.DryCost = t.DryCost
	req.MaxWait = t.MaxWait
	req.Age = t.Age
	req.Applied = t.Applied
	req.Held = t.Held
	req.Locks = t.Locks
	req.Tier = algo.Tier(t.Tier)
	req.NamedDay = t.AnchorDay
	req.NamedPlan = t.NamedPlan()
	req.Lease = ledger.LeaseID(t.Lease)
	req.Period = calendar.PeriodID(t.Period)
	req.Timeout = t.Timeout
}

func (t *Take) request() *algo.Request {
	var req algo.Request
	t.fill(&req)
	return &req
}

// NamedPlan returns the plan that the caller has named, or "" if the limit is known to lack it.
func (t *Take) NamedPlan() string {
	if t.Tier.Plan == "" && !t.Tier.Override {
		return ""
	}
	return t.Plan
}

// Asks reports whether the take can be denied for lack of tokens or slots: it consumes them, or is a dry run of that.
func (t *Take) Asks() bool { return t.DryCost > 0 || t.Op().Consumes() }

// Wanted returns the cost of the take, or that of its dry run.
func (t *Take) Wanted() int64 { return t.Cost + t.DryCost }

// Misses reports whether the take is a refund of tokens that no longer count in the period of the quota l at now. It then
// changes nothing.
func (t *Take) Misses(l Limit, now time.Time) bool { return t.request().Misses(algo.Limit(l), now) }

// Usage is what a key has used of a quota. It is zero for other limits.
type Usage struct {
	Used   int64 // tokens; above the quota after a charge, or after the quota was lowered
	Period PeriodID
}

// MoreAfter returns how long a bucket takes to gain one more whole token. It is worked out from resetAfter,
// when the bucket is full, and fillTime, in which an empty one fills, since tokens come back in equal steps.
// The result is Never for a bucket that is full or does not refill.
func MoreAfter(burst, remaining int64, resetAfter, fillTime time.Duration) time.Duration {
	if remaining >= burst || resetAfter < 0 {
		return Never
	}
	later := float64(max(0, fillTime)) / float64(burst) * float64(burst-remaining-1)
	return max(0, resetAfter-time.Duration(later))
}
