// Package fallback decides what becomes of an operation that no owner has decided: who responds, and what the node then owes
// to the owner. [Decide] is a pure function. Package node gathers its inputs and carries out its result.
package fallback

import (
	"github.com/tokenring/tokenring/bucket"
	"github.com/tokenring/tokenring/node/limits"
)

// A Case is an operation that the owner of its bucket has not decided, and what this node knows about it.
type Case struct {
	Purpose Purpose
	Op      bucket.Op
	DryRun  bool // a peek that asks whether a take would be allowed
	Waits   bool // the caller is willing to wait for tokens (MaxWait)

	Policy     limits.Policy
	Billed     bool // the quota has keep_usage, so what fails open has to be counted too
	RedisReady bool // the node has a Redis, which has not failed for this operation

	// Exhausted says that the bucket is known to deny this cost. The evidence is a verdict of its replica, a recent
	// denial, a peek, a cost above its burst, or the tokens that this node has allowed since a denial.
	Exhausted bool
	// Sent says that the operation may have reached the owner.
	Sent bool
	// FailedOver says that the operation went to an owner that has been replaced since. Only that node knows whether it counted.
	FailedOver bool
	// Overloaded says that this node had no time left to call the owner.
	Overloaded bool
	// Lasting says that no failover will end the failure: a node reaches too few members, or a store is full or refuses writes.
	Lasting bool
}

// A Purpose says why an operation is made.
type Purpose uint8

// The purposes. The last three roll back a take that a failure policy has allowed, after another limit has denied its check.
const (
	Check      Purpose = iota // a caller waits for the response
	Settlement                // it refunds, releases, renews or confirms what an owner has allowed
	UndoDebt                  // the take is queued for its owner, so the refund must be queued too
	UndoShare                 // the take came from this node's share of the limit, which gets the refund
	UndoPolicy                // the take was counted in the fallback Redis or nowhere, so the owner gets no refund
)

// A Decision says who answers an operation in place of its owner, and what has to be sent to the owner later.
type Decision struct {
	By  Responder
	Owe Debt
	// Release says that the owner must be told to release a concurrency slot. It may have granted one, and the caller
	// gets no lease to release it with.
	Release bool
}

// A Responder gives the verdict on an operation.
type Responder uint8

// The responders.
const (
	Allow Responder = iota
	Deny
	Share // this node's share of the limit
	// Pace allows the check, but makes the caller wait as this node's share of the limit requires. A worker that calls
	// in a loop would otherwise run at full speed.
	Pace
	// Redis decides by its own bucket. If it fails, the case is decided again without RedisReady.
	Redis
)

// A Debt says whether an operation is sent to its owner later.
type Debt uint8

// The conditions under which an operation is sent to its owner later.
const (
	Nothing  Debt = iota
	IfShared      // only if the tokens came from this node's share of the limit
	IfAllowed
	Always
)

// Decide returns the decision on a case.
func Decide(c Case) Decision {
	by := c.responder()
	return Decision{By: by, Owe: c.debt(by), Release: c.Op == bucket.OpAcquire && c.Sent}
}

func (c Case) responder() Responder {
	usesRedis := c.Policy == limits.Redis && c.RedisReady && !c.FailedOver
	switch {
	case c.Purpose == UndoShare:
		return Share
	case c.Purpose == UndoPolicy && usesRedis:
		return Redis
	case c.Purpose != Check:
		return Allow
	case c.Op == bucket.OpPause: // pause this node's share of the limit too, since it answers callers while the owner is away
		return Share
	case c.Exhausted && c.deniable():
		return Deny
	case c.FailedOver && c.Op != bucket.OpTake:
		// The new owner was peeked at, and a denial there has set Exhausted. Only a plain take must also pass the failure policy.
		return Allow
	case c.Policy == limits.Deny && c.deniable():
		return Deny
	case c.Policy == limits.Deny:
		return Allow
	case usesRedis:
		return Redis
	case c.Policy == limits.Local || !c.mayFailOpen():
		return Share
	case c.Waits && c.deniable() && c.Op != bucket.OpCharge:
		return Pace
	}
	return Allow
}

// deniable reports whether the operation wants tokens or a slot, or is a dry run of that.
func (c Case) deniable() bool { return c.DryRun || c.Op.Consumes() }

// mayFailOpen reports whether the operation may be allowed without any limit. It may not if the failure can last long,
// or if a client could cause the failure by overloading this node.
func (c Case) mayFailOpen() bool {
	return !c.Lasting && (!c.Overloaded || c.Op == bucket.OpCharge)
}

func (c Case) debt(by Responder) Debt {
	switch {
	case !c.Op.MayOwe() || c.Purpose == UndoPolicy:
		return Nothing
	case c.Purpose == UndoShare && c.Op == bucket.OpRelease: // the owner never had the slot
		return Nothing
	case c.Op != bucket.OpTake: // callers do not retry charges, refunds, releases and pauses, so this node must deliver them
		return Always
	case by == Deny:
		return Nothing
	case c.Billed || c.FailedOver:
		return IfAllowed
	case by == Share || by == Pace:
		return IfShared
	}
	return Nothing
}

// A Verdict is the answer that was given in place of the owner's.
type Verdict struct {
	Allowed bool
	Shared  bool // the tokens came from this node's share of the limit
}

// Owes reports whether the operation must be sent to its owner later, given the verdict that it got.
func (d Decision) Owes(v Verdict) bool {
	return d.Owe == Always || (d.Owe == IfAllowed && v.Allowed) || (d.Owe == IfShared && v.Shared)
}

// Undo returns the purpose of the refund that rolls a verdict back.
func (d Decision) Undo(v Verdict) Purpose {
	switch {
	case v.Shared:
		return UndoShare
	case d.Owes(v):
		return UndoDebt
	}
	return UndoPolicy
}
