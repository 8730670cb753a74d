package redisstore

import (
	"testing"
	"time"

	"github.com/tokenring/tokenring/bucket"
	"github.com/tokenring/tokenring/test/support/decisions"
	"github.com/tokenring/tokenring/test/support/redistest"
)

// A way is how the limit of a caller changes.
type way int

const (
	byEdits    way = iota // and by plans
	byRestarts            // with another file, which also ends the edits that come in between
	byNodes               // two, which have different files
)

type deployment struct {
	by      way
	started time.Time
	file    uint64 // the version of the last file in memory, where a changed file is an edit
}

// deploy prepares the next limit, which has the version and the time of an edit so far.
func (c *caller) deploy(l *decisions.Step) {
	if c.by == byEdits {
		return
	}
	if c.outdated, c.plans = nil, c.plans[:1]; c.by == byNodes {
		c.plans = make([]decisions.Step, 2)
	}
	if c.started.IsZero() || c.IntN(3) > 0 {
		time.Sleep(tick)
		c.started, c.file, l.Edited = time.Now(), l.Version, 0
	}
}

// exchange returns a take as Redis gets it.
func (d *deployment) exchange(take bucket.Take) exchange {
	e := exchange{at: time.Now(), take: take}
	if d.by != byEdits {
		if e.uptime = time.Since(d.started) + 1; take.Version == d.file {
			e.take.Version = 0
		}
	}
	return e
}

// inMemory returns a take as memory gets it, where a file is an edit at the start.
// A key has one owner there, so only plans make it alternate between two rates.
func (c *caller) inMemory(take bucket.Take) *bucket.Take {
	take.Planned = take.Planned || c.by == byNodes && c.kind == ""
	if c.by != byEdits && take.Since == 0 {
		take.Since = c.started.Add(-time.Second).UnixNano()
	}
	return &take
}

// setUptime makes a store informed, unless the uptime is 0.
func setUptime(s *Store, uptime time.Duration) {
	if s.uptime.Store(nil); uptime > 0 {
		s.uptime.Store(new(func() time.Duration { return uptime }))
	}
}

func TestRestartsAgreeWithMemory(t *testing.T)       { compareCallers(t, byRestarts) }
func TestDifferentFilesAgreeWithMemory(t *testing.T) { compareCallers(t, byNodes) }

func TestUnknownEditLapses(t *testing.T) {
	for _, kind := range []string{"", "quota year UTC", "window 24h0m0s", "hold 1h0m0s"} {
		s, clock := newStoreWithClock(t, redistest.Start(t))
		const edited, file = 100, 50
		for i, step := range []struct {
			name         string
			at, uptime   time.Duration
			has, decides int64
		}{
			{"an edit", 0, time.Hour, edited, edited},
			{"a node that has not received it yet", 59 * time.Second, time.Hour, file, edited},
			{"a node that is joining", 61 * time.Second, 0, file, edited},
			{"a node that would have received it", 61 * time.Second, time.Hour, file, file},
			{"a node with the edit", 62 * time.Second, time.Hour, edited, edited},
			{"a node that has started since", 2 * time.Minute, time.Second, file, file},
		} {
			take, err := decisions.Step{Kind: kind, Rule: decisions.Rule{Tokens: 1, Per: day, Burst: step.has}, Version: uint64(step.has - file)}.Take("api", "k")
			if err != nil {
				t.Fatal(err)
			}
			if take.Cost, take.Own = 1, true; take.Limit.Concurrent() {
				take.Lease = bucket.LeaseID{byte(1 + i)}
			}
			setUptime(s, step.uptime)
			clock.set(decisions.Start.Add(step.at))
			if d := mustTake(t, s, take); d.Burst != step.decides || d.Burst-d.Remaining != int64(i+1) {
				t.Errorf("%q, %s: %+v, expected %d used of %d", kind, step.name, d, i+1, step.decides)
			}
		}
	}
}

func TestFileWithAnotherPeriod(t *testing.T) {
	s, clock := newStoreWithClock(t, redistest.Start(t))
	now := date(1, 10)
	clock.set(now)
	for i, kind := range []string{"quota month UTC", "quota day UTC", "quota day Asia/Tokyo", "quota year UTC"} {
		take, err := decisions.Step{Kind: kind, Rule: decisions.Rule{Burst: 10}}.Take("api", "k")
		if err != nil {
			t.Fatal(err)
		}
		take.Cost, take.Own = 1, true
		_, end := take.Limit.Period(now)
		if d := mustTake(t, s, take); d.Remaining != int64(9-i) || d.ResetAfter != end.Sub(now) {
			t.Errorf("%s: %+v, expected %d used until %v", kind, d, i+1, end)
		}
	}
}
