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

// ErrBusy says that a command has not got its turn in time, and has changed nothing.
var ErrBusy = errors.New("other edits of the limit take too long, so nothing was changed: try again")

// A Queue is a FIFO lock on limits and overrides. Only turns with overlapping scopes wait for each other. The zero value is ready.
type Queue struct {
	mu    sync.Mutex // guards turns
	turns []*turn    // running and waiting
}

type turn struct {
	scope limits.ID
	ended chan struct{}
}

// overlap reports whether two scopes share an entry: see limits.RegistryConfig.Turn.
func overlap(a, b limits.ID) bool {
	if a.Limit == "" || b.Limit == "" {
		return true
	}
	return a.Limit == b.Limit && (a.Key == "" || b.Key == "" || a.Key == b.Key)
}

// Wait returns when all earlier turns that overlap the scope have ended. Call end once, unless there is an error.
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

// An Arbiter acquires a turn from the Queue of one member. It returns that member's edits of the scope, or nil if the
// member is this node.
type Arbiter func(ctx context.Context, scope limits.ID) (edits []byte, end func(), err error)

// Take waits for a turn. The arbiters are those of all members, in the order of their ids.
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
			continue // assume that other nodes cannot reach this member either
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
