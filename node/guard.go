package node

import (
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/tokenring/tokenring/bucket"
	"github.com/tokenring/tokenring/node/internal/breaker"
)

// Guard is for a store across the network. It bounds the time of each call by the budget, and gives the store
// a breaker. The node that uses the store probes it while the breaker is open.
func Guard(s Store, budget time.Duration) Store {
	return &guarded{store: s, budget: budget, breaker: breaker.New(breakAfter)}
}

type guarded struct {
	store   Store
	budget  time.Duration
	breaker *breaker.Breaker
}

func (g *guarded) Take(ctx context.Context, takes []bucket.Take, outs []bucket.Outcome) {
	if g.breaker.IsOpen() {
		setErr(outs, errBreakerOpen)
		return
	}
	ctx, cancel := context.WithTimeoutCause(ctx, g.budget, errBudget)
	defer cancel()
	g.store.Take(ctx, takes, outs)
	g.breaker.Record(healthOf(ctx, outs))
	for i := range outs {
		if err := outs[i].Err; err != nil && !errors.Is(err, bucket.ErrLimit) && !isRefusedWrite(err) {
			// The error does not say whether the store has charged the take. ErrLate says that it may have.
			outs[i].Err = fmt.Errorf("%w: %w", ErrLate, err)
		}
	}
}
