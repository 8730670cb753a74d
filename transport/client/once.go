package client

import (
	"maps"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	tokenringv1 "github.com/tokenring/tokenring/proto/tokenring/v1"
)

// A node may have applied a check although its response was lost, so a retry could count twice. A rate soon refills,
// but a quota would keep the double count until its period ends. The client therefore first sends a dry run, and reads
// the response as a peek. Nodes do the same when an owner changes. The client may not have seen the limit before, so it
// retries only once the peek shows that no quota is involved. Two other limits are treated as quotas here: a window,
// which would keep the second hit for its whole length, and a limit with a lockout, which the retry could trigger.

// quotas records the limits that are unsafe to retry, as learned from responses: quotas, windows and limits with a lockout.
type quotas struct {
	shadowed atomic.Pointer[map[string]bool] // keyed by limitsOf; true if the last denial was in shadow mode
	mu       sync.Mutex                      // held to replace the map
}

func limitsOf(c *Check) string {
	if len(c.Limits) == 0 {
		return c.Limit
	}
	return strings.Join(c.Limits, ",")
}

// find reports whether the check's limits are known to be unsafe to retry, and whether they are in shadow mode (not enforced).
func (q *quotas) find(c *Check) (found, shadowed bool) {
	if all := q.shadowed.Load(); all != nil {
		shadowed, found = (*all)[limitsOf(c)]
	}
	return found, shadowed
}

// keepsRepeats reports whether counting a check twice would have a lasting effect on this limit.
func keepsRepeats(a Answer) bool { return a.hasLockout || isQuotaOrWindow(a) }

func isQuotaOrWindow(a Answer) bool {
	return a.kind == tokenringv1.Kind_QUOTA || a.kind == tokenringv1.Kind_WINDOW
}

func (q *quotas) learn(c *Check, a *Answer) {
	// Only a quota has a period. So a.Period reveals a quota in the check, even if the answer describes another of its limits.
	if !keepsRepeats(*a) && a.Period == "" && !slices.ContainsFunc(a.Results(), keepsRepeats) {
		return
	}
	found, before := q.find(c)
	shadowed := a.ShadowDenied || before && a.Allowed
	if found && shadowed == before {
		return
	}
	q.mu.Lock()
	defer q.mu.Unlock()
	next := map[string]bool{}
	if all := q.shadowed.Load(); all != nil {
		maps.Copy(next, *all)
	}
	next[limitsOf(c)] = shadowed
	q.shadowed.Store(&next)
}

// addDoubtful adds the indexes of the unanswered checks that may have taken tokens. A check that has an error was not
// applied: the node is too old for it.
func addDoubtful(doubtful []int, checks []Check, answers []Answer, open []int) []int {
	for _, at := range open {
		if checks[at].sign() > 0 && answers[at].Err == nil && !slices.Contains(doubtful, at) {
			doubtful = append(doubtful, at)
		}
	}
	return doubtful
}

// splitRepeatable divides the checks whose response was lost into those that are safe to retry and the rest. Call it after
// the dry runs that were sent in their place are answered, since those show the kind of each limit.
func (c *Client) splitRepeatable(checks []Check, answers []Answer, doubtful []int) (again, rest []int) {
	for _, at := range doubtful {
		if quota, _ := c.quotas.find(&checks[at]); quota || checks[at].Charge || answers[at].Err != nil {
			rest = append(rest, at)
		} else {
			again = append(again, at)
		}
	}
	slices.Sort(again) // checks of one bucket are decided in their order
	return again, rest
}

// withPeeks returns the checks, with those at the given indexes marked to be sent as dry runs, which take nothing. The
// responses are read as peeks (reports of the tokens left), because that is all that an older node sends for a dry run.
func withPeeks(checks []Check, places []int) []Check {
	if len(places) > 0 {
		checks = slices.Clone(checks)
	}
	for _, at := range places {
		checks[at].Look, checks[at].standsIn = true, true
	}
	return checks
}

// standIn returns the dry run that replaces a check whose response was lost. If the node that owns the key does not respond in time,
// a dry run still gets a verdict from the key's replica. A plain read of the bucket (a peek) would get none.
func (c *Check) standIn() *Check {
	dryRun := *c
	dryRun.Look, dryRun.standsIn = false, false
	dryRun.DryRun, dryRun.Charge = true, false
	dryRun.MaxWait = 0
	return &dryRun
}

type bucketID struct{ limit, key string }

// answerFromPeeks decides the checks at the given indexes, whose responses were lost. On entry, answers has the results of
// the peeks (read-only checks) that were sent in their place.
func (c *Client) answerFromPeeks(checks []Check, answers []Answer, places []int) {
	spent := map[bucketID]int64{} // tokens used by earlier checks of this call
	for _, at := range places {
		if a := &answers[at]; a.Err == nil && (a.Burst >= 0 || a.hasBucket()) { // skips invalid checks, and unlimited keys without a bucket
			*a = c.answerFromPeek(&checks[at], a, spent)
		}
	}
}

// answerFromPeek decides a check by the tokens that each of its limits has left, and adds its costs to spent.
func (c *Client) answerFromPeek(check *Check, peek *Answer, spent map[bucketID]int64) Answer {
	peeks, costAt := peek.Results(), check.costAt
	if peeks == nil { // one limit, or an older node has described only one
		peeks, costAt = []Answer{*peek}, func(int) int64 { return check.costOf(peek) }
	}
	_, shadowed := c.quotas.find(check)
	results, denied := make([]Answer, len(peeks)), -1
	for i, p := range peeks {
		allowed := spent[bucketID{p.Limit, p.Key}]+costAt(i) <= p.Remaining
		switch {
		case p.Burst < 0 || costAt(i) == 0:
			allowed = true
		case p.Degraded:
			allowed = p.Allowed && c.onFailure != Deny
		case c.onFailure == Deny && !check.Charge:
			allowed = false // concurrent peeks all see the same tokens, so allowing them could exceed the limit
		}
		results[i] = inDoubt(&p, allowed, shadowed)
		if !allowed && denied < 0 {
			denied = i
		}
	}
	if denied < 0 || check.Charge {
		for i, p := range peeks {
			spent[bucketID{p.Limit, p.Key}] += costAt(i)
		}
	}
	a := inDoubt(peek, true, shadowed)
	if denied >= 0 {
		a = results[denied]
	}
	a.PausedFor, a.canPause = peek.PausedFor, peek.canPause // the pause fields describe the whole check, not one limit
	if peek.results != nil {
		a.results = &results
	}
	return a
}

// inDoubt builds the answer to a check whose response was lost, from a later peek at its bucket. It is marked as Degraded.
func inDoubt(peek *Answer, allowed, shadowed bool) Answer {
	a := Answer{
		Allowed: allowed || shadowed, ShadowDenied: !allowed && shadowed, Degraded: true,
		Limit: peek.Limit, Key: peek.Key, Burst: peek.Burst, Node: peek.Node, Plan: peek.Plan, kind: peek.kind,
		Locked: peek.Locked, PausedFor: peek.PausedFor, canPause: peek.canPause, shadow: peek.shadow,
	}
	if !a.Allowed {
		a.RetryAfter = max(time.Second, a.PausedFor)
	}
	return a
}
