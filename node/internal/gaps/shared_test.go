package gaps_test

import (
	"fmt"
	"testing"
	"time"

	"github.com/tokenring/tokenring/bucket"
	"github.com/tokenring/tokenring/node/internal/gaps"
	"github.com/tokenring/tokenring/node/usage"
)

// A redisWorld has a clock, and the record in Redis.
type redisWorld struct {
	*testing.T
	now    time.Time
	stored []byte
	boots  uint64
}

func newRedisWorld(t *testing.T) *redisWorld {
	return &redisWorld{T: t, now: time.Unix(1_800_000_000, 0)}
}

func (w *redisWorld) pass(d time.Duration) { w.now = w.now.Add(d) }

func (w *redisWorld) start(id string) *gaps.Shared {
	w.pass(time.Second)
	w.boots++
	s := gaps.NewShared(id, w.boots, func() time.Time { return w.now })
	s.Update(nil, true)
	return s
}

func (w *redisWorld) save(all ...*gaps.Shared) {
	for _, s := range all {
		if err := s.Merge(w.stored); err != nil {
			w.Fatal(err)
		}
		if next := s.Amend(w.stored); next != nil {
			w.stored = next
		}
	}
}

func (w *redisWorld) debt() []bucket.Omission {
	return []bucket.Omission{{Name: "api", Reason: "pending", From: w.now.UnixNano()}}
}

// expect compares the reasons of the open gaps of api, as a new node reads them from Redis, and returns those gaps.
func (w *redisWorld) expect(want string) (open []usage.Interval) {
	w.Helper()
	s := gaps.NewShared("reader", 1<<40, func() time.Time { return w.now })
	w.save(s)
	var reasons []usage.Reason
	for _, in := range s.Gaps("api", w.now) {
		if in.Accepted.At == 0 {
			open, reasons = append(open, in), append(reasons, in.Reason)
		}
	}
	if others := s.Gaps("other", w.now); fmt.Sprint(reasons) != want || len(others) > 0 {
		w.Fatalf("api has the open gaps %+v, expected %s; another limit has %+v", open, want, others)
	}
	return open
}

func (w *redisWorld) accept(s *gaps.Shared, id string) {
	w.Helper()
	w.save(s)
	if _, err := s.Accept(id, "", "outage"); err != nil {
		w.Fatal(err)
	}
	w.save(s)
}

func TestSharedDropIsOpenAgainOnlyIfItGrows(t *testing.T) {
	w := newRedisWorld(t)
	a := w.start("a")
	dropped := []bucket.Omission{{Name: "api", Reason: "full", From: w.now.UnixNano(), To: w.now.UnixNano() + 1}}
	a.Update(dropped, false)
	w.save(a)
	w.accept(w.start("b"), w.expect("[full]")[0].ID)
	a.SetClock(w.now.Add(time.Second), w.now, w.now)
	a.Update(dropped, false)
	w.save(a)
	w.expect("[]")
	dropped[0].To++
	a.Update(dropped, false)
	w.save(a)
	w.expect("[full]")
}

func TestSharedDebtsOfARunThatGoesSilent(t *testing.T) {
	w := newRedisWorld(t)
	a, b := w.start("a"), w.start("b")
	a.Update(w.debt(), false)
	w.save(a, b)
	if _, err := b.Accept(w.expect("[pending]")[0].ID, "", "early"); err == nil {
		t.Error("pending usage was accepted")
	}
	w.pass(time.Minute)
	w.expect("[silent]")
	a.Update(nil, false)
	w.save(a, b) // b still has the debt
	w.expect("[]")

	a.Update(w.debt(), false)
	w.save(a)
	w.pass(time.Minute)
	w.accept(b, w.expect("[silent]")[0].ID)
	w.save(w.start("a"))
	w.expect("[]")
}

func TestSharedStopLosesOnlyWhatIsOwed(t *testing.T) {
	w := newRedisWorld(t)
	for _, c := range []struct {
		owed []bucket.Omission
		want string
	}{{nil, "[]"}, {w.debt(), "[lost]"}} {
		a := w.start("a")
		a.Stop()
		a.Update(c.owed, true)
		w.save(a)
		w.expect(c.want)
	}
}

func TestSharedRestartDuringAnOutage(t *testing.T) {
	for name, want := range map[string]string{"alone": "[silent]", "healthy": "[]", "stopped": "[]", "witnessed": "[]"} {
		t.Run(name, func(t *testing.T) {
			w := newRedisWorld(t)
			a, b := w.start("a"), w.start("b")
			if name == "stopped" {
				a.Stop()
				a.Update(nil, true)
			}
			w.save(a, b)
			next := w.start("a")
			if name != "healthy" {
				next.BeginBlind()
			}
			if name == "witnessed" {
				b.Update(nil, true)
			}
			w.save(b, next)
			next.Succeed([]string{"api"})
			w.save(next)
			w.expect(want)
		})
	}
}

func TestSharedRecordIsBoundedAndKeepsLosses(t *testing.T) {
	w := newRedisWorld(t)
	a, keeper := w.start("a"), w.start("keeper")
	a.Update(w.debt(), false)
	w.save(a, keeper)
	var sizes []int
	for range 2 {
		for range 300 {
			if err := keeper.Merge(w.start("b").Encode()); err != nil {
				t.Fatal(err)
			}
		}
		w.save(keeper)
		sizes = append(sizes, len(w.stored))
	}
	if w.expect("[lost]"); sizes[1] > sizes[0]*11/10 || keeper.Amend(w.stored) != nil {
		t.Errorf("the record grows, or is written without a change: %v bytes", sizes)
	}
}

func TestSharedDatesAreByTheClockOfRedis(t *testing.T) {
	w := newRedisWorld(t)
	a := w.start("a")
	remote := w.now.Add(-time.Hour)
	a.SetClock(remote, w.now, w.now)
	a.Update(w.debt(), false)
	if got := a.Gaps("api", w.now); len(got) != 1 || got[0].From != remote.UnixNano() {
		t.Errorf("got %+v, expected a gap from %d", got, remote.UnixNano())
	}
}
