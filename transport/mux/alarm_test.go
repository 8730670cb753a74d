package mux

import (
	"context"
	"errors"
	"math/rand/v2"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/tokenring/tokenring/test/support/testseed"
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

// pause acts like a pause of the process, in which no timer fires.
func pause(m *Mux[*question, *answer], d time.Duration) {
	synctest.Wait()
	m.alarm.Stop()
	time.Sleep(d)
	m.ring()
}

func TestOwnPauseDoesNotCountAgainstTheOtherSide(t *testing.T) {
	const within = time.Hour // of ask
	t.Run("the answer is read after it", func(t *testing.T) {
		run(t, func(t *testing.T, m *Mux[*question, *answer], d *dialer) {
			s := <-d.streams
			asked := ask(t.Context(), m, "a")
			sent := <-s.sent
			pause(m, 3*within)
			s.answers <- echo(sent)
			if r := <-asked; r.err != nil || !r.answered[0] {
				t.Errorf("%+v, want the answer", r)
			}
		})
	})
	t.Run("a queued question is sent after it", func(t *testing.T) {
		run(t, func(t *testing.T, m *Mux[*question, *answer], d *dialer) {
			s := <-d.streams
			ask(t.Context(), m, "blocks the writer")
			synctest.Wait()
			ask(t.Context(), m, "queued")
			synctest.Wait()
			m.alarm.Stop()
			time.Sleep(3 * within)
			if next := m.batch(nil); len(next) != 1 || next[0].left != within {
				t.Errorf("the next message is %+v, want the queued question with %v left", next, within)
			}
			<-s.sent
		})
	})
	t.Run("not for ever", func(t *testing.T) {
		run(t, func(t *testing.T, m *Mux[*question, *answer], d *dialer) {
			s := <-d.streams
			asked := ask(t.Context(), m, "a")
			<-s.sent
			for range maxExcuses + 1 {
				pause(m, 3*within)
			}
			resumed := time.Now()
			if r := <-asked; !errors.Is(r.err, ErrLate) || time.Since(resumed) > 0 {
				t.Errorf("%v after %v, want %v at once", r.err, time.Since(resumed), ErrLate)
			}
		})
	})
}
