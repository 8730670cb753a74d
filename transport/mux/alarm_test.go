package mux

import (
	"context"
	"errors"
	"math/rand/v2"
	"sync"
	"testing"
	"time"

	"github.com/tokenring/tokenring/test/testseed"
)

// All calls share one timer. Each must still end at its own time, in any order of time limits, answers and cancellations.
func TestEachCallEndsAtItsOwnTime(t *testing.T) {
	run(t, func(t *testing.T, m *Mux[*question, *answer], d *dialer) {
		s := <-d.streams
		go func() {
			for {
				select {
				case <-s.ctx.Done():
					return
				case sent := <-s.sent:
					for _, q := range sent {
						if q.text == "answered" {
							s.answers <- echo([]*question{q})
						}
					}
				}
			}
		}()
		var callers sync.WaitGroup
		for seed := range testseed.Count(t, 20) {
			callers.Go(func() {
				random := rand.New(rand.NewPCG(seed, 1))
				for range 50 {
					limit := time.Duration(100+random.IntN(900)) * time.Millisecond
					ctx, cancel := context.WithCancel(t.Context())
					q, want, after := &question{}, context.DeadlineExceeded, limit
					switch random.IntN(3) {
					case 0:
						q.text, want = "answered", nil
					case 1:
						want, after = context.Canceled, limit/2
						time.AfterFunc(after, cancel)
					}
					begin := time.Now()
					err := m.Do(ctx, limit, []*question{q}, make([]*answer, 1), make([]bool, 1))
					if took := time.Since(begin); !errors.Is(err, want) || want != nil && took != after {
						t.Errorf("ended after %v with %v, expected %v after %v", took, err, want, after)
					}
					cancel()
				}
			})
		}
		callers.Wait()
	})
}
