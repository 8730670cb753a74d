package replication

import (
	"log/slog"
	"testing"
	"testing/synctest"
	"time"

	"github.com/prometheus/client_golang/prometheus"
	"github.com/tokenring/tokenring/bucket"
	"github.com/tokenring/tokenring/node/datadir"
	"github.com/tokenring/tokenring/node/internal/clocks"
	"github.com/tokenring/tokenring/node/ownership"
)

const year = 365 * 24 * time.Hour

// A timed is a keeper on a machine whose clock can be set. It runs in a synctest bubble, whose time is the right one.
type timed struct {
	*Keeper
	ahead time.Duration // of the machine's clock
}

func newTimed(boot uint64, ahead time.Duration) *timed {
	n := &timed{ahead: ahead}
	clock := bucket.NewClock(func() time.Time { return time.Now().Add(n.ahead) })
	store := bucket.New(bucket.Config{Shards: 1, Passive: true, MaxGap: time.Hour, Clock: clock})
	n.Keeper = New(Config{ID: "a", Boot: boot, Buckets: store, Logger: slog.New(slog.DiscardHandler)})
	return n
}

func (n *timed) stamped(note Note) Note {
	n.clockSync.stamp(&note)
	return note
}

// expect checks how far ahead the time is by which the node decides.
func (n *timed) expect(t *testing.T, when string, ahead time.Duration) {
	t.Helper()
	if got := time.Until(n.buckets.Clock().Now()); (got - ahead).Abs() > 2*time.Millisecond {
		t.Errorf("%s, node %d is %v ahead, want %v", when, n.config.Boot, got, ahead)
	}
}

// converse lets nodes that have usage exchange a message per second.
func converse(d time.Duration, nodes ...*timed) {
	for range d / time.Second {
		time.Sleep(time.Second)
		for _, from := range nodes {
			for _, to := range nodes {
				if to != from {
					to.clockSync.receive(from.config.Boot, new(from.stamped(Note{})), len(nodes))
				}
			}
			from.clockSync.tick(len(nodes), true)
		}
	}
}

// runningCluster returns nodes whose clocks have been right for a minute.
func runningCluster(size uint64) (nodes []*timed) {
	for boot := range size {
		nodes = append(nodes, newTimed(1+boot, 0))
	}
	converse(time.Minute, nodes...)
	return nodes
}

// usedToday returns a bucket of a daily quota, whose usage is kept for another day.
func usedToday(t *testing.T) []bucket.State {
	l, err := bucket.LimitOf("quota day UTC", 0, 0, 100)
	if err == nil {
		l, err = l.WithBilling(bucket.Billing{Keep: 24 * time.Hour})
	}
	if err != nil {
		t.Fatal(err)
	}
	s := bucket.New(bucket.Config{Shards: 1})
	s.Take(&bucket.Take{Name: "api", Key: "k", Limit: l, Cost: 7})
	states, _ := s.Export(0, -1, 1, nil)
	return states
}

func (n *timed) expectUsedToday(t *testing.T, when string) {
	t.Helper()
	n.buckets.Sweep(1)
	if states, _ := n.buckets.Export(0, -1, 2, nil); len(states) != 1 || states[0].Deficit != 7 {
		t.Errorf("%s, with a clock %v ahead, the buckets are %+v, want 7 used", when, n.ahead, states)
	}
}

func TestClocksOfTheCluster(t *testing.T) {
	for _, c := range []struct {
		name   string
		own    time.Duration   // how far the clock here is ahead
		others []time.Duration // and those of other nodes
		counts time.Duration   // the time that counts is so far ahead
	}{
		{"alone", 5 * year, nil, 5 * year},
		{"all differ by seconds, so each goes by its own", 9 * time.Second, []time.Duration{0, 3 * time.Second}, 9 * time.Second},
		{"this one is years ahead", 5 * year, []time.Duration{0, time.Second}, time.Second},
		{"this one was set back", -time.Hour, []time.Duration{0, time.Second}, 0},
		{"another one is years ahead", 0, []time.Duration{5 * year, time.Second}, 0},
		{"of two clocks the earlier one counts, if it is this one", -time.Hour, []time.Duration{0}, -time.Hour},
		{"and if it is the other one", time.Hour, []time.Duration{0}, 0},
		{"of four clocks too", time.Hour, []time.Duration{0, 1, time.Hour}, 1},
	} {
		t.Run(c.name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				n, nodes := newTimed(9, c.own), 1+len(c.others)
				for second := range 40 {
					time.Sleep(time.Second)
					for i, ahead := range c.others {
						late := time.Duration(i*(second%3)) * time.Millisecond // some messages take longer
						n.clockSync.receive(uint64(i+1), &Note{Clock: time.Now().Add(ahead - late).UnixNano()}, nodes)
					}
					n.clockSync.tick(nodes, false)
				}
				n.expect(t, "in the end", c.counts)
			})
		})
	}
}

func TestANewcomerDoesNotMoveTheTime(t *testing.T) {
	for _, ahead := range []time.Duration{year, -year} {
		for _, size := range []uint64{1, 2} {
			synctest.Test(t, func(t *testing.T) {
				nodes, newcomer := runningCluster(size), newTimed(9, ahead)
				newcomer.buckets.Clock().Heard(time.Now().Add(ahead).UnixNano())
				first := newcomer.stamped(Note{})
				nodes[0].clockSync.receive(9, &first, len(nodes))
				nodes[0].expect(t, "after the first message", 0)
				nodes = append(nodes, newcomer)
				converse(time.Minute, nodes...)
				for _, n := range nodes {
					n.expect(t, "after a minute", 0)
					if latest := time.Unix(0, n.buckets.Clock().Latest()); latest.After(time.Now()) {
						t.Errorf("node %d has a period that begins at %v", n.config.Boot, latest)
					}
				}
			})
		}
	}
}

// Within a day, Clock.Heard believes in any period. So this one would end the present period for all nodes.
func TestAPeriodOfAWrongClockDoesNotSpread(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		for ahead, spreads := range map[time.Duration]bool{5 * time.Second: true, time.Hour: false} {
			n, other := runningCluster(2)[0], newTimed(9, ahead)
			begin := time.Now().Add(ahead).UnixNano()
			other.buckets.Clock().Heard(begin)
			n.clockSync.receive(9, new(other.stamped(Note{})), 3)
			if got := n.buckets.Clock().Latest() == begin; got != spreads {
				t.Errorf("the period of a clock that is %v ahead spreads: %t", ahead, got)
			}
		}
	})
}

func TestClocksAreComparedBeforeBucketsAreAccepted(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		owner, n := runningCluster(1)[0], newTimed(9, year)
		from := &inbound{boot: 1, ignored: map[int]bool{}}
		n.handleMessage(from, owner.stamped(Note{Message: ownership.Hello{Members: []ownership.Member{{ID: "b", Boot: 1}}}}))
		fullSync := Chunk{Kind: Copied, Epoch: ownership.Epoch{Counter: 8, Boot: 1}, Start: true, End: true, States: usedToday(t)}
		n.handleMessage(from, owner.stamped(Note{Chunks: []Chunk{fullSync}}))
		n.expectUsedToday(t, "after a pass")
	})
}

func TestBucketsFromDiskDoNotExpireBeforeClocksAreCompared(t *testing.T) {
	for _, ahead := range []time.Duration{year, -year} {
		synctest.Test(t, func(t *testing.T) {
			peer, n := runningCluster(1)[0], newTimed(9, ahead)
			saved := time.Now().UnixNano()
			n.Restore(&datadir.Partition{Buckets: usedToday(t), Saved: saved})
			n.expect(t, "while it reads its disk", 0)
			n.Await(datadir.Head{Now: saved})
			time.Sleep(time.Minute)
			n.clockSync.tick(1, false)
			n.expect(t, "before the comparison", 0)
			n.expectUsedToday(t, "before the comparison")
			converse(time.Minute, peer, n)
			n.expect(t, "after the comparison", 0)
			n.expectUsedToday(t, "after the comparison")
		})
	}
}

func TestARestoredNodeWithoutPeersDecidesByItsOwnClock(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		n := newTimed(1, 0)
		n.Await(datadir.Head{Now: time.Now().Add(-year).UnixNano()})
		n.expect(t, "before it owns a partition", -year)
		n.setRole(ownership.SetRole{Role: ownership.Holds})
		n.expect(t, "as an owner", 0)
	})
}

func TestAJumpOfOneClockHasNoEffect(t *testing.T) {
	for _, jump := range []time.Duration{year, -year, 2 * clocks.Tolerance} {
		for _, size := range []uint64{2, 3} {
			synctest.Test(t, func(t *testing.T) {
				nodes := runningCluster(size)
				n := nodes[0]
				n.buckets.Install(0, usedToday(t))
				n.ahead = jump
				n.expect(t, "at the jump", 0)
				for range 30 {
					converse(time.Second, nodes...)
					for _, n := range nodes {
						n.expect(t, "after the jump", 0)
					}
				}
				n.expectUsedToday(t, "after the jump")
			})
		}
	}
}

func TestAJumpOfAllClocksCounts(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		nodes := runningCluster(3)
		for _, ahead := range []time.Duration{time.Hour, -time.Hour} {
			for _, n := range nodes {
				n.ahead = ahead
			}
			converse(2*time.Second, nodes...)
			for _, n := range nodes {
				n.expect(t, "after the jump", ahead)
			}
		}
	})
}

func TestANodeWithoutPeersFollowsAJumpInTheEnd(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		nodes := runningCluster(2)
		n := nodes[0]
		n.removeInbound(&inbound{boot: nodes[1].config.Boot})
		n.ahead = time.Hour
		converse(holdoverFor-time.Second, n)
		n.expect(t, "while it may be cut off", 0)
		converse(2*time.Second, n)
		n.expect(t, "after that", time.Hour)
	})
}

// A node that is years ahead has had periods there. Others do not believe in them, and it forgets them itself.
func TestPeriodsOfAWrongClock(t *testing.T) {
	now := time.Date(2026, 7, 1, 12, 0, 0, 0, time.UTC)
	clock := bucket.NewClock(func() time.Time { return now })
	clock.Heard(now.Add(time.Hour).UnixNano())
	clock.Heard(now.Add(25 * time.Hour).UnixNano())
	if got := clock.Latest(); got != now.Add(time.Hour).UnixNano() || clock.Forget() {
		t.Errorf("the latest period began at %v, want in an hour", time.Unix(0, got))
	}
	now = now.Add(-24 * time.Hour)
	if !clock.Forget() || clock.Latest() != 0 {
		t.Errorf("a period from a wrong clock is remembered: %v", time.Unix(0, clock.Latest()))
	}
}

// A node has run alone with a clock that is behind the time on its disk. It must not impose that on the node that comes next.
func TestClockBehindItsDiskYields(t *testing.T) {
	begin := time.Now()
	clock := bucket.NewClock(func() time.Time { return time.Now().Add(-48 * time.Hour) })
	config := Config{Buckets: bucket.New(bucket.Config{Clock: clock}), Metrics: prometheus.NewRegistry(), Logger: slog.New(slog.DiscardHandler)}
	cs := newClockSync(config, func() time.Duration { return time.Since(begin) })
	cs.resume(begin.UnixNano())
	cs.endProvisional()
	cs.tick(1, true)

	cs.receive(2, &Note{Clock: time.Now().UnixNano(), Trust: uint8(clocks.Unproven)}, 2)
	cs.compare(2)
	if behind := time.Since(clock.Now()); behind > time.Hour {
		t.Errorf("the time that counts is %v behind", behind)
	}
	if !cs.wasOverruled() || cs.wasOverruled() {
		t.Error("the leap is not reported exactly once")
	}
}
