package node

import (
	"errors"
	"fmt"

	"github.com/tokenring/tokenring/bucket"
	"github.com/tokenring/tokenring/node/protocol"
)

// A pause (Check.Pause) is an operation like a refund: it goes to the owner of the bucket, which keeps it as a lock. If
// the owner is late, the pause is owed, and delivered with the time that is left of it. Until then, this node's share of the
// limit is paused and decides in place of the failure policy. This file says when a pause is refused.

var (
	errPauseInRedis = errors.New("pause_ms: Redis mode has no pauses: expected nodes that run without --backend redis")
	errPauseTooOld  = errors.New("pause_ms: some nodes are too old for pauses: upgrade all nodes first")
	errPauseCost    = errors.New("pause_ms: a pause takes nothing: expected no cost, charge, dry_run or max_wait_ms")
)

// pauseObstacle returns why no key of any limit can be paused, or nil.
func (n *Node) pauseObstacle() error {
	switch {
	case n.config.Holders == nil:
		return errPauseInRedis
	case n.protocol.Load() < protocol.Pauses:
		return errPauseTooOld
	}
	return nil
}

// validatePause returns an error if the pause of a check cannot be applied. a is its answer, with CanPause set.
func (n *Node) validatePause(c *Check, a *Answer) error {
	wantsMore := c.Cost != 0 || c.DryCost != 0 || c.Charge || c.MaxWait != 0
	switch obstacle := n.pauseObstacle(); {
	case wantsMore:
		return errPauseCost
	case obstacle != nil:
		return obstacle
	case !a.CanPause:
		return fmt.Errorf("pause_ms: limit %q cannot be paused: expected a rate, a quota or a window with max_pause, such as max_pause: 10m", a.Limit)
	}
	return nil
}

// observeForwardedPause tells this node's Observer if a take from another node has paused a key. The sender cannot
// report that reliably: it may have stopped waiting for the response, and its retry would find the key already paused.
func (n *Node) observeForwardedPause(t *bucket.Take, o *bucket.Outcome) {
	if o.LockBegan && o.Paused {
		n.observeOutcome(n.Limits().Resolve(t.Name, t.Key), t.Tier.Plan, t, o)
		o.LockBegan = false
	}
}
