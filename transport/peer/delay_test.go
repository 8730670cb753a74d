package peer

import (
	"testing"
	"testing/synctest"
	"time"

	"github.com/tokenring/tokenring/bucket"
)

func TestLateChecksLockNobody(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		plain, decided := limit(t, 1, 1, 1), 0
		locking, _ := plain.WithOptions(bucket.Options{Lockout: time.Hour})
		a := checkHandler{decider: &decider{do: func(takes []bucket.Take, _ []bucket.Outcome) { decided += len(takes) }}, client: &replies{}}
		sent := time.Hour
		for _, c := range []struct {
			name           string
			later, arrives time.Duration // after the message before, on the sender's clock and on the receiver's
			take           bucket.Take
			decided        int
		}{
			{"the first", 0, 0, bucket.Take{Limit: locking, Cost: 1}, 1},
			{"within its budget", time.Second, time.Second + 50*time.Millisecond, bucket.Take{Limit: locking, Cost: 1}, 1},
			{"on time", time.Second, time.Second - 50*time.Millisecond, bucket.Take{Limit: locking, Cost: 1}, 1},
			{"after a stall", time.Minute, time.Minute + 400*time.Millisecond, bucket.Take{Limit: locking, Cost: 1}, 0},
			{"behind it", 10 * time.Millisecond, 0, bucket.Take{Limit: locking, Cost: 1}, 0},
			{"a charge", 10 * time.Millisecond, 0, bucket.Take{Limit: locking, Cost: 1, Charge: true}, 1},
			{"without a lockout", 10 * time.Millisecond, 0, bucket.Take{Limit: plain, Cost: 1}, 1},
			{"one that its sender denies", 0, 0, bucket.Take{Limit: plain, Cost: 1, DropIfLate: true}, 0},
			{"after the backlog", 370 * time.Millisecond, 0, bucket.Take{Limit: locking, Cost: 1}, 1},
			{"one that its sender would deny, on time", 0, 0, bucket.Take{Limit: plain, Cost: 1, DropIfLate: true}, 1},
			{"alone in a stall", time.Second, 3 * time.Second, bucket.Take{Limit: locking, Cost: 1}, 0},
			{"alone in a longer one", 10 * time.Second, 11 * time.Second, bucket.Take{Limit: locking, Cost: 1}, 0},
			{"alone in a shorter one", 10 * time.Second, 8 * time.Second, bucket.Take{Limit: locking, Cost: 1}, 0},
			{"after the stalls", 10 * time.Second, 9 * time.Second, bucket.Take{Limit: locking, Cost: 1}, 1},
			{"after a day of drift", 24 * time.Hour, 24*time.Hour + 8*time.Second, bucket.Take{Limit: locking, Cost: 1}, 1},
			{"after the sender's clock has paused", time.Second, time.Minute, bucket.Take{Limit: locking, Cost: 1}, 0},
			{"a second later", time.Second, time.Second, bucket.Take{Limit: locking, Cost: 1}, 1},
			{"after another pause", time.Second, time.Minute, bucket.Take{Limit: locking, Cost: 1}, 0},
			{"an hour later", time.Hour, time.Hour, bucket.Take{Limit: locking, Cost: 1}, 1},
		} {
			time.Sleep(c.arrives)
			w := checksToWire([]checkRequest{{seq: 1, timeout: 100 * time.Millisecond, take: c.take}})
			sent += c.later
			w.SentUs, decided = sent.Microseconds(), 0
			if err := a.handle(t.Context(), w); err != nil || decided != c.decided {
				t.Errorf("%s: decided %d times, want %d; %v", c.name, decided, c.decided, err)
			}
		}
	})
}

// The replica may have denied such a take for the usage of the period before. If it was allowed and is billed, its sender owes it.
func TestLateTakeDoesNotCountInTheNextPeriod(t *testing.T) {
	synctest.Test(t, func(t *testing.T) { // its clock begins at midnight
		daily, err := bucket.LimitOf("quota day UTC", 0, 0, 5)
		if err != nil {
			t.Fatal(err)
		}
		time.Sleep(time.Second)
		q := checkRequest{timeout: 100 * time.Millisecond, take: bucket.Take{Limit: daily, Cost: 1}}
		if q.isTooLate(time.Second/2) || !q.isTooLate(2*time.Second) {
			t.Errorf("too late if sent after midnight: %v, and before: %v", q.isTooLate(time.Second/2), q.isTooLate(2*time.Second))
		}
	})
}
