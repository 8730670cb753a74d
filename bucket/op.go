package bucket

import "github.com/tokenring/tokenring/bucket/internal/algo"

// An Op is what a [Take] does to its bucket. The released Go API and the peer protocol carry it in the fields Cost,
// Charge, Lease and Pause. [Take.Op] decodes them.
type Op uint8

// The operations.
const (
	OpTake    = Op(algo.OpTake)    // takes tokens if the bucket has enough
	OpPeek    = Op(algo.OpPeek)    // reads the bucket; with a DryCost, it is a dry run of a take
	OpRefund  = Op(algo.OpRefund)  // returns tokens to the bucket
	OpCharge  = Op(algo.OpCharge)  // takes tokens that were already spent, even if the bucket goes below zero
	OpReset   = Op(algo.OpReset)   // fills the bucket, or releases all of its slots
	OpAcquire = Op(algo.OpAcquire) // takes a slot under a new lease
	OpRenew   = Op(algo.OpRenew)   // extends a lease
	OpRelease = Op(algo.OpRelease) // ends a lease
	OpUnlock  = Op(algo.OpUnlock)  // ends a lockout or a pause, in which all checks of a key are denied
	OpPause   = Op(algo.OpPause)   // denies a key for a time: see Take.Pause
)

// A Permission is what a client needs for an operation.
type Permission uint8

// The permissions.
const (
	AnyClient     Permission = iota + 1 // every client that may use the port
	TrustedCaller                       // only a client that is configured as trusted
	LeaseHolder                         // any client that presents the lease id, which cannot be guessed
)

// opRules says how nodes treat each operation. The methods of Op explain the columns.
var opRules = [...]struct {
	name               string
	needs              Permission
	retry, owe, cached bool
}{
	OpTake:    {name: "take", needs: AnyClient, retry: true, owe: true, cached: true},
	OpPeek:    {name: "peek", needs: AnyClient, retry: true},
	OpRefund:  {name: "refund", needs: TrustedCaller, owe: true},
	OpCharge:  {name: "charge", needs: AnyClient, owe: true},
	OpReset:   {name: "reset", needs: TrustedCaller},
	OpAcquire: {name: "acquire", needs: AnyClient, retry: true},
	OpRenew:   {name: "renew", needs: LeaseHolder, retry: true, owe: true},
	OpRelease: {name: "release", needs: LeaseHolder, retry: true, owe: true},
	OpUnlock:  {name: "unlock", needs: TrustedCaller},
	OpPause:   {name: "pause", needs: TrustedCaller, retry: true, owe: true},
}

// Ops returns all operations.
func Ops() (all []Op) {
	for op := range Op(len(opRules)) {
		all = append(all, op)
	}
	return all
}

// OpOf returns the operation that these fields of a [Take] without a Pause encode. A lease takes precedence, so a
// negative cost with a lease is never a refund.
func OpOf(cost int64, charge bool, lease LeaseID) Op {
	return opOf(cost, charge, lease != LeaseID{})
}

func opOf(cost int64, charge, leased bool) Op {
	switch {
	case leased && cost > 0:
		return OpAcquire
	case leased && cost == 0:
		return OpRenew
	case leased:
		return OpRelease
	case cost == Reset:
		return OpReset
	case cost == Unlock:
		return OpUnlock
	case cost < 0:
		return OpRefund
	case charge:
		return OpCharge
	case cost == 0:
		return OpPeek
	}
	return OpTake
}

// Op returns the operation that the fields Cost, Charge, Lease and Pause encode.
func (t *Take) Op() Op {
	if t.Pause > 0 {
		return OpPause
	}
	return opOf(t.Cost, t.Charge, t.Lease != LeaseID{})
}

func (op Op) String() string { return opRules[op].name }

// Fits reports whether a limit of this kind accepts the operation. Stores respond to a mismatch with [Mismatch].
func (op Op) Fits(l Limit) bool { return algo.Op(op).Fits(algo.Limit(l)) }

// Needs returns the permission that a client must have.
func (op Op) Needs() Permission { return opRules[op].needs }

// MayRetry reports whether the operation may be sent again without an id when its outcome is unknown. A repeated
// refund or reset would allow more than the limit, and a repeated charge less.
func (op Op) MayRetry() bool { return opRules[op].retry }

// NeedsID reports whether the operation adds or subtracts tokens, so that only an [OpID] makes it idempotent.
func (op Op) NeedsID() bool { return !algo.Op(op).Idempotent() }

// MayOwe reports whether a node may queue the operation while the owner is unreachable, and deliver it later. A late
// reset would forgive later usage, and a late acquire would take a slot that no client can release.
func (op Op) MayOwe() bool { return opRules[op].owe }

// MayUseCache reports whether the operation may get a cached denial without a call to the owner. A charge may not,
// since it has to be counted. Nor may an acquire, since a slot can become free at any moment.
func (op Op) MayUseCache() bool { return opRules[op].cached }

// Consumes reports whether the operation uses tokens or a concurrency slot. Only such operations are denied by a
// failure policy, or because the key was denied recently and its owner is slow to respond.
func (op Op) Consumes() bool { return algo.Op(op).Consumes() }

// Restores reports whether the operation frees tokens or slots, which invalidates cached denials.
func (op Op) Restores() bool { return algo.Op(op).Restores() }

// Mismatch returns the decision for an operation that the limit l does not support. The bucket stays unchanged. It is a
// denial and not an error, because nodes of every release treat an error as a failure of the owner: they retry, open
// the circuit breaker and fail open.
func Mismatch(l Limit) Decision { return Decision(algo.Mismatch(algo.Limit(l))) }
