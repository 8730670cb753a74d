// Package fallback decides what becomes of an operation that no owner has decided: who responds, and what the node then owes
// to the owner. [Decide] is a pure function. Package node gathers its inputs and carries out its result.
package fallback

import (
	"github.com/tokenring/tokenring/bucket"
	"github.com/tokenring/tokenring/node/limits"
)

// A Case is an operation without a decision, and what the node knows about it.
type Case struct {
	Purpose Purpose
	Op      bucket.Op
	DryRun  bool // a peek that asks whether a take would be allowed
	Waits   bool // the caller accepts a reservation

	Policy     limits.Policy
	Billed     bool // the quota has keep_usage, so what fails open has to be counted too
	RedisReady bool // the node has a Redis, which has not failed for this operation

	// Exhausted says that the bucket is known to deny this cost, from its replica, a recent denial, a peek, its size, or
	// what this node has allowed since a denial.
	Exhausted bool
	// Sent says that the operation may have reached the owner.
	Sent bool
	// FailedOver says that it was sent to an owner which has been replaced since. Only that one can tell whether it has counted.
	FailedOver bool
	// Overloaded says that this node had no time left to call the owner.
	Overloaded bool
	// Lasting says that no failover will end the failure: a node is below its minimum, or a store is full or refuses writes.
	Lasting bool
}

// A Purpose says why an operation is made.
type Purpose uint8

// The purposes. The last three roll back a degraded take, after another limit has denied its multi-limit check.
const (
	Check      Purpose = iota // a caller waits for the response
	Settlement                // it refunds, releases, renews or confirms what an owner has allowed
	UndoDebt                  // the take is owed, so its refund has to follow it
	UndoShare                 // the take came from this node's share
	UndoPolicy                // at most Redis has counted the take
)

// A Decision says who responds to an operation, and what is owed to its owner.
type Decision struct {
	By  Responder
	Owe Debt
	// Release says that a release is owed. The owner may have granted the slot, and the caller gets no lease to release it with.
	Release bool
}

// A Responder gives the verdict on an operation.
type Responder uint8

// The responders.
const (
	Allow Responder = iota
	Deny
	Share // this node's share of the limit
	// Pace allows, with the wait that the share gives. A worker that calls in a loop would otherwise run at full speed.
	Pace
	// Redis decides by its own bucket. If it fails, the case is decided again without RedisReady.
	Redis
)

// A Debt says whether an operation is sent to its owner later.
type Debt uint8

// The debts.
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
	case c.Op == bucket.OpPause: // so that the share, which paces the waiting callers, is paused too
		return Share
	case c.Exhausted && c.deniable():
		return Deny
	case c.FailedOver && c.Op != bucket.OpTake: // only a take needs the policy; Exhausted has decided the rest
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

// mayFailOpen is false where a key could be without a limit for long, or a client could cause the failure by sending too many checks.
func (c Case) mayFailOpen() bool {
	return !c.Lasting && (!c.Overloaded || c.Op == bucket.OpCharge)
}

func (c Case) debt(by Responder) Debt {
	switch {
	case !c.Op.MayOwe() || c.Purpose == UndoPolicy:
		return Nothing
	case c.Purpose == UndoShare && c.Op == bucket.OpRelease: // the owner never had the slot
		return Nothing
	case c.Op != bucket.OpTake: // callers do not repeat charges, refunds, releases and pauses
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

// A Verdict is what a responder has said.
type Verdict struct {
	Allowed bool
	Shared  bool // the tokens came from this node's share of the limit
}

// Owes reports whether the operation is owed after a verdict.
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
