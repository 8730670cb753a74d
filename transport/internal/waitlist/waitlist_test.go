package waitlist

import (
	"strconv"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/tokenring/tokenring/test/support/testseed"
)

// Random callers reach three processes in turn, at twice the rate, and give up after about a second.
func TestEachStartTimeIsUsedOnce(t *testing.T) {
	const interval, maxWait, callers = 200 * time.Millisecond, 4 * time.Second, 10_000
	rnd := testseed.Rand(t)
	synctest.Test(t, func(t *testing.T) {
		var lists [3]List
		var waiting sync.WaitGroup
		var unused sync.Map // start times that the owner has given out
		next, given := time.Now(), 0
		for i := range callers {
			time.Sleep(time.Duration(rnd.ExpFloat64() * float64(interval/2)))
			var ticket *Ticket
			if l, wait := &lists[i%len(lists)], max(time.Until(next), 0); wait <= maxWait {
				unused.Store(time.Now().Add(wait).UnixNano(), true)
				ticket, next, given = l.Join(Line{}, wait), time.Now().Add(wait+interval), given+1
			} else if ticket = l.Standby(Line{}, maxWait); ticket == nil {
				continue
			}
			promised, patience := ticket.Start(), time.After(time.Duration(900+rnd.IntN(200))*time.Millisecond)
			waiting.Go(func() {
				select {
				case <-patience:
					ticket.Abandon()
				case <-ticket.Due():
					ticket.Use()
					if _, free := unused.LoadAndDelete(time.Now().UnixNano()); !free || time.Now().After(promised) {
						t.Errorf("caller %d starts at %v, and was promised %v; that start time is free: %v", i, time.Now(), promised, free)
					}
				}
			})
		}
		waiting.Wait()
		used := given
		for range unused.Range {
			used--
		}
		if t.Logf("%d of %d start times were used", used, given); used < given*8/10 {
			t.Error("expected at least 80 %")
		}
	})
}

func TestStandbyNeedsAFittingVacancy(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var l List
		line := Line{Limit: "api", Key: "k", Cost: 1}
		l.Join(line, time.Second).Abandon()
		if l.Standby(line, time.Second-1) != nil || l.Standby(Line{Limit: "api", Key: "k", Cost: 2}, time.Hour) != nil {
			t.Error("a caller got a vacancy that is too late, or too small")
		}
		if l.Standby(line, time.Second) == nil || l.Standby(line, time.Second) != nil {
			t.Error("expected exactly one ticket for one vacancy")
		}
	})
}

func TestVacanciesAreBoundedAndExpire(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var l List
		for key := range 11 {
			for range mostVacanciesOfLine + 1 {
				l.Join(Line{Key: strconv.Itoa(key)}, time.Hour).Abandon()
			}
			if expected := min(key+1, 10) * mostVacanciesOfLine; l.vacancies != expected {
				t.Fatalf("%d vacancies, expected %d", l.vacancies, expected)
			}
		}
		l.Join(Line{}, 0).Use() // orders the reads above before the timers
		time.Sleep(time.Hour)
		if synctest.Wait(); l.vacancies != 0 || len(l.queues) != 0 {
			t.Errorf("%d vacancies are left, in %d queues", l.vacancies, len(l.queues))
		}
	})
}
