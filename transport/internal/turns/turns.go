// Package turns lets the commands that edit limits take turns across a cluster, so that each sees the result of the one before.
//
// A turn is a cluster-wide lock. Every node has a Queue, and a command must be granted a turn by the first two members that
// respond, in the order of their ids. The fixed order prevents deadlocks. Two commands still share one member if a node joins,
// fails or is unreachable meanwhile. The sides of a network partition do not wait for each other: there, the later edit wins.
package turns

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"sync"

	"github.com/tokenring/tokenring/node/limits"
)

// ErrBusy says that a command has timed out waiting for the cluster-wide lock on a limit, and has changed nothing.
var ErrBusy = errors.New("other edits of the limit take too long, so nothing was changed: try again")

// A Queue is a FIFO lock on limits and overrides. Lock requests (turns) wait for each other only if they cover the same
// limit or override. The zero value is ready.
type Queue struct {
	mu    sync.Mutex // guards turns
	turns []*turn    // the requests that hold or await the lock, oldest first
}

type turn struct {
	scope limits.ID
	ended chan struct{}
}

// overlap reports whether two lock scopes conflict. An empty Limit covers all limits, and an empty Key all overrides of a limit.
func overlap(a, b limits.ID) bool {
	if a.Limit == "" || b.Limit == "" {
		return true
	}
	return a.Limit == b.Limit && (a.Key == "" || b.Key == "" || a.Key == b.Key)
}

// Wait locks a limit or override, after all earlier conflicting requests have ended. Unless it fails, call end once to unlock.
func (q *Queue) Wait(ctx context.Context, scope limits.ID) (end func(), err error) {
	own := &turn{scope, make(chan struct{})}
	q.mu.Lock()
	earlier := slices.DeleteFunc(slices.Clone(q.turns), func(t *turn) bool { return !overlap(t.scope, scope) })
	q.turns = append(q.turns, own)
	q.mu.Unlock()
	end = func() {
		q.mu.Lock()
		defer q.mu.Unlock()
		q.turns = slices.DeleteFunc(q.turns, func(t *turn) bool { return t == own })
		close(own.ended)
	}
	for _, t := range earlier {
		select {
		case <-t.ended:
		case <-ctx.Done():
			end()
			return nil, fmt.Errorf("wait for a turn: %w", ctx.Err())
		}
	}
	return end, nil
}

// An Arbiter acquires one member's part of the cluster-wide lock on a limit or override (the scope). It returns that
// member's edits of the scope, or nil if the member is this node.
type Arbiter func(ctx context.Context, scope limits.ID) (edits []byte, end func(), err error)

// Take acquires the cluster-wide lock on a limit or override, and returns the granting members' edits of it. end unlocks
// it. arbiters has one entry per member, in the order of their ids.
func Take(ctx context.Context, scope limits.ID, arbiters []Arbiter) (messages [][]byte, end func(), err error) {
	const needed = 2
	var ends []func()
	end = func() {
		for _, end := range ends {
			end()
		}
	}
	for _, ask := range arbiters {
		edits, endOne, err := ask(ctx, scope)
		if err != nil && ctx.Err() != nil {
			end()
			return nil, nil, ErrBusy
		} else if err != nil {
			continue // lock the next member instead, assuming that other nodes cannot reach this one either
		}
		if edits != nil {
			messages = append(messages, edits)
		}
		ends = append(ends, endOne)
		if len(ends) == needed {
			break
		}
	}
	return messages, end, nil
}
