package turns

import (
	"context"
	"errors"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/tokenring/tokenring/node/limits"
)

func TestOnlyOverlappingScopesWait(t *testing.T) {
	all, api, acme := limits.ID{}, limits.ID{Limit: "api"}, limits.ID{Limit: "api", Key: "acme"}
	for _, c := range []struct {
		first, second limits.ID
		waits         bool
	}{
		{acme, acme, true}, {acme, api, true}, {api, acme, true}, {all, acme, true}, {api, all, true},
		{acme, limits.ID{Limit: "api", Key: "other"}, false}, {api, limits.ID{Limit: "login"}, false},
	} {
		synctest.Test(t, func(t *testing.T) {
			var q Queue
			end, _ := q.Wait(t.Context(), c.first)
			ctx, cancel := context.WithTimeout(t.Context(), time.Second)
			defer cancel()
			endSecond, err := q.Wait(ctx, c.second)
			if (err != nil) != c.waits {
				t.Fatalf("%+v: %v", c, err)
			} else if err == nil {
				endSecond()
			}
			if end(); len(q.turns) != 0 {
				t.Errorf("%+v: %d turns remain", c, len(q.turns))
			}
		})
	}
}

func arbiterOf(q *Queue) Arbiter {
	return func(ctx context.Context, scope limits.ID) ([]byte, func(), error) {
		end, err := q.Wait(ctx, scope)
		return nil, end, err
	}
}

// Commands take turns although each of them misses another member.
func TestTurnsWhileViewsDiffer(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var queues [3]Queue
		var commands sync.WaitGroup
		var inTurn sync.Mutex
		for i := range 40 {
			commands.Go(func() {
				arbiters := []Arbiter{arbiterOf(&queues[0]), arbiterOf(&queues[1]), arbiterOf(&queues[2]), nil}
				arbiters[i%4] = func(context.Context, limits.ID) ([]byte, func(), error) { return nil, nil, errors.New("unreachable") }
				_, end, err := Take(t.Context(), limits.ID{Limit: "api"}, arbiters)
				if err != nil || !inTurn.TryLock() {
					t.Errorf("command %d has no turn of its own: %v", i, err)
					return
				}
				time.Sleep(time.Second)
				inTurn.Unlock()
				end()
			})
		}
		commands.Wait()
	})
}

func TestACommandThatGivesUpHoldsNoTurn(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var free, busy Queue
		end, _ := busy.Wait(t.Context(), limits.ID{})
		defer end()
		ctx, cancel := context.WithTimeout(t.Context(), time.Second)
		defer cancel()
		if _, _, err := Take(ctx, limits.ID{}, []Arbiter{arbiterOf(&free), arbiterOf(&busy)}); !errors.Is(err, ErrBusy) || len(free.turns) != 0 {
			t.Errorf("%v, and %d turns are held", err, len(free.turns))
		}
	})
}
