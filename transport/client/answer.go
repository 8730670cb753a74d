package client

import (
	"math"
	"time"

	tokenringv1 "github.com/tokenring/tokenring/proto/tokenring/v1"
)

// An Answer is the response to a check. If the check has several limits, it describes the one that
// denied it, or else the one that is closest to denying it. [Answer.Results] has all.
type Answer struct {
	Allowed      bool
	Limit        string        // name of the limit
	Key          string        // who was limited
	Burst        int64         // tokens in a full bucket; -1 if the key is unlimited
	Remaining    int64         // tokens left; -1 if the key is unlimited
	RetryAfter   time.Duration // until this check could be allowed: 0 if it was, or Never
	ResetAfter   time.Duration // until the bucket is full, or Never
	FillTime     time.Duration // until an empty bucket is full, or Never; 0 if an older node does not send it
	Degraded     bool          // a replica or a failure policy has decided, so of the numbers above only RetryAfter is valid
	ShadowDenied bool          // the limit would have denied the check, but is in shadow mode (not enforced)
	Node         string        // id of the node that decided
	Lease        string        // id of the slots taken from a concurrency limit; pass it to Client.Release to free them
	Err          error         // an *Error if this check was invalid, or a pause that has failed: see Client.CheckAll
	Used         int64         // tokens of a quota that are used in this period; may be above Burst
	Period       string        // opaque id of that period: see Check.Period
	Plan         string        // the plan that applied; "" if the parameters are those of the limit or of an override
	Wait         time.Duration // how long to sleep before proceeding, since the tokens are reserved: see Check.MaxWait
	Locked       bool          // the key is locked out, and is denied even if it has tokens
	Banned       bool          // the key is banned
	PausedFor    time.Duration // until the pause of the key ends, or 0: see Client.Pause

	colocateWith string
	canPause     bool
	shadow       bool
	hasLockout   bool
	undelivered  hiddenFlag // no node has received the check, so nothing was counted
	settled      uint32     // one bit per limit of the check, set once Client.Settle has settled that limit
	kind         tokenringv1.Kind
	results      *[]Answer // one answer per limit; a pointer, since a slice field would break == on Answer
}

// A hiddenFlag is a boolean field that does not affect == on its struct. Programs compare an Answer of the failure policy with a
// struct literal, in which they cannot set unexported fields. True is stored as -0 and false as 0, which compare equal.
type hiddenFlag float64

func (f *hiddenFlag) set()        { *f = hiddenFlag(math.Copysign(0, -1)) }
func (f *hiddenFlag) isSet() bool { return math.Signbit(float64(*f)) }

// Results returns one answer for each of Check.Limits, in their order. There, Allowed is the verdict of that limit
// alone, and the numbers are those after the check: if one limit denied it, nothing was taken from the others.
//
// It returns nil for a check without Limits, and if an older node has answered a check without Costs.
func (a Answer) Results() []Answer {
	if a.results == nil {
		return nil
	}
	return *a.results
}

// hasBucket reports whether a node keeps a bucket for the answer's key. An unlimited key (Burst < 0) has a bucket only if
// its usage is counted.
func (a *Answer) hasBucket() bool { return a.Burst > 0 || a.Burst < 0 && a.Period != "" }

// answer converts a node's response to an Answer. decided is false if the node's release is too old for the check, in
// which case it has taken nothing. The Answer then has an error, which the caller gets unless another node decides.
func (c *Check) answer(r *tokenringv1.CheckResponse) (a Answer, decided bool) {
	if c.sendsCosts() && r.Error == nil && len(r.Results) == 0 {
		const message = "costs: the node is too old for a cost per limit, and has taken nothing: upgrade the nodes"
		return Answer{Err: &Error{unimplemented, message}}, false
	}
	if c.isDryRun() && r.Error == nil && !r.DryRun {
		const message = "dry_run: the node is too old for dry runs, and has taken nothing: upgrade the nodes"
		return Answer{Err: &Error{unimplemented, message}}, false
	}
	if c.Pause > 0 && r.Error == nil && !r.CanPause {
		const message = "pause_ms: the node is too old for pauses, and has paused nothing: upgrade the nodes"
		return Answer{Err: &Error{unimplemented, message}}, false
	}
	return answerOf(r), true
}

func answerOf(r *tokenringv1.CheckResponse) Answer {
	if r.Error != nil {
		return Answer{Err: &Error{Code: r.Error.Code, Message: r.Error.Message}}
	}
	a := Answer{
		Allowed: r.Allowed, Limit: r.Limit, Key: r.Key, Burst: r.Burst, Remaining: r.Remaining,
		RetryAfter: milliseconds(r.RetryAfterMs), ResetAfter: milliseconds(r.ResetAfterMs), FillTime: milliseconds(r.FillTimeMs),
		Degraded: r.Degraded, ShadowDenied: r.ShadowDenied, Node: r.Node, Lease: r.Lease, kind: r.Kind,
		Used: r.Used, Period: r.Period, Plan: r.Plan, Wait: milliseconds(r.WaitMs), Locked: r.Locked, hasLockout: r.HasLockout,
		Banned: r.Banned, shadow: r.Shadow || r.ShadowDenied,
		PausedFor: milliseconds(r.PausedForMs), canPause: r.CanPause, colocateWith: r.ColocateWith,
	}
	if len(r.Results) > 0 {
		results := make([]Answer, len(r.Results))
		for i, result := range r.Results {
			results[i] = answerOf(result)
		}
		a.results = new(results)
	}
	return a
}

func milliseconds(n int64) time.Duration {
	if n < 0 {
		return Never
	}
	return time.Duration(n) * time.Millisecond
}
