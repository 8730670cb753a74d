package redisstore

import (
	"cmp"
	"context"
	"time"
)

const (
	connectTimeout = 5 * time.Second        // bounds opening a connection; Config.Timeout applies if it is longer
	hedgeAfter     = 500 * time.Millisecond // wait for a reply before another attempt starts in parallel
	retryPause     = 50 * time.Millisecond  // after an attempt that did not reach Redis
	refusedPause   = 500 * time.Millisecond // after one that Redis refused, as for a wrong password
)

// hedged calls try, and calls it again every hedgeAfter while an earlier call runs. So a slow attempt gets the whole timeout, and
// one whose packets were lost does not delay the next.
//
// It returns the first result, or the first error once no call runs. Further results go to discard. Try must
// return when its context ends.
func hedged[T any](ctx context.Context, timeout time.Duration, try func(context.Context) (T, error), discard func(T)) (T, error) {
	ctx, cancel := context.WithTimeout(ctx, timeout)
	defer cancel()
	type result struct {
		value T
		err   error
	}
	results := make(chan result)
	attempt := func() {
		value, err := try(ctx)
		results <- result{value, err}
	}
	tick := time.NewTicker(hedgeAfter)
	defer tick.Stop()
	var best result
	won := false
	go attempt()
	for running := 1; running > 0; {
		select {
		case <-tick.C:
			if ctx.Err() == nil {
				running++
				go attempt()
			}
		case r := <-results:
			running--
			switch {
			case r.err == nil && won:
				discard(r.value)
			case r.err == nil:
				best, won = r, true
				cancel()
			case !won:
				best.err = cmp.Or(best.err, r.err)
			}
		}
	}
	return best.value, best.err
}

// pauseAfter returns how long to wait after an attempt has failed with err.
func pauseAfter(err error) time.Duration {
	if replied(err) {
		return refusedPause
	}
	return retryPause
}

// sleep returns after d, or when ctx ends.
func sleep(ctx context.Context, d time.Duration) {
	select {
	case <-ctx.Done():
	case <-time.After(d):
	}
}

// notify wakes the reader of a channel with room for one value, without waiting for it.
func notify(c chan<- struct{}) {
	select {
	case c <- struct{}{}:
	default:
	}
}
