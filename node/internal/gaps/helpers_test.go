package gaps

import (
	"fmt"
	"math"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/tokenring/tokenring/node/usage"
)

const second = int64(time.Second)

// The boots of the first runs of a trio.
const bootA, bootB, bootC = 1, 2, 3

// A trio is three nodes that back each other. They have begun at second 1, and last exchanged their status at second 100.
type trio struct {
	t       *testing.T
	now     int64            // the true time
	ahead   map[uint64]int64 // by boot, how far the date of a run is ahead of that
	boots   uint64           // the last one
	a, b, c *Register
	disk    []byte // of b, at second 100
}

func newTrio(t *testing.T) *trio {
	n := &trio{t: t, now: second, ahead: map[uint64]int64{}}
	n.a, n.b, n.c = n.start("a"), n.start("b"), n.start("c")
	n.beat(99, n.a, n.b, n.c)
	n.beat(100, n.a, n.b, n.c)
	n.disk = saved(n.b)
	return n
}

func saved(r *Register) []byte {
	data, _ := r.Save(0)
	return data
}

func (n *trio) at(seconds float64) { n.now = int64(math.Round(seconds*1000)) * int64(time.Millisecond) }

func (n *trio) start(id string) *Register {
	n.boots++
	boot, began := n.boots, n.now
	return New(id, boot, func() int64 { return n.now + n.ahead[boot] }, func() time.Duration { return time.Duration(n.now - began) })
}

// send gives a node a status, and lets others receive all that it knows. They are its backers.
func (n *trio) send(from *Register, s Status, to ...*Register) {
	n.t.Helper()
	to = slices.DeleteFunc(slices.Clone(to), func(r *Register) bool { return r == from })
	for _, r := range to {
		s.Replicas = append(s.Replicas, r.self.Boot)
	}
	from.Update(s)
	data, _ := from.Encode(0)
	for _, r := range to {
		if err := r.Receive(data); err != nil {
			n.t.Fatal(err)
		}
	}
}

// beat lets some healthy nodes exchange all that they know.
func (n *trio) beat(at float64, nodes ...*Register) {
	n.t.Helper()
	n.at(at)
	for _, from := range nodes {
		n.send(from, Status{Partitions: 1}, nodes...)
	}
}

// cut ends the streams from some runs without a sign of their fate.
func (n *trio) cut(boots ...uint64) {
	for _, boot := range boots {
		for _, r := range []*Register{n.a, n.b, n.c} {
			if r.self.Boot != boot {
				r.Disconnected(boot)
			}
		}
	}
}

// crash lets a see the machines of some runs close their connections and refuse new ones, half a second from now.
func (n *trio) crash(boots ...uint64) {
	n.now += second / 2
	n.cut(boots...)
	for _, boot := range boots {
		n.a.Closed(boot)
		n.a.Refused(boot)
	}
}

// restart starts b again at second 200, beside some others.
func (n *trio) restart(d Disk, others ...*Register) {
	n.at(200)
	n.b = n.start("b")
	n.b.Restore(d)
	n.beat(201, append(others, n.b)...)
	n.beat(202, append(others, n.b)...)
}

// restartAlone returns a later run of a node that has only its disk.
func (n *trio) restartAlone(r *Register) *Register {
	disk := notes(saved(r))
	n.now += second
	next := n.start(r.self.ID)
	next.Restore(disk)
	n.send(next, Status{Partitions: 1})
	return next
}

func notes(all ...[]byte) Disk { return Disk{Notes: all} }

// reportOf returns the query of a report that begins now.
func reportOf(r *Register, limit string) Query {
	return Query{Scope: usage.Scope{Limit: limit, Await: true}, Since: r.uptime()}
}

// describe returns gaps with their dates in seconds.
func describe(gaps []usage.Interval) string {
	seconds := func(date int64) float64 { return math.Round(float64(date)/1e8) / 10 }
	var all []string
	for _, g := range gaps {
		text := fmt.Sprintf("%s %s %.10g-%.10g", g.Node, g.Reason, seconds(g.From), seconds(g.To))
		if g.Accepted.At != 0 {
			text += " accepted"
		}
		all = append(all, strings.TrimSpace(text))
	}
	slices.Sort(all)
	return strings.Join(all, ", ")
}

// expect checks the gaps of a report on a limit.
func (n *trio) expect(r *Register, limit, want string) []usage.Interval {
	n.t.Helper()
	gaps := r.Gaps(reportOf(r, limit))
	if got := describe(gaps); got != want {
		n.t.Fatalf("at second %d, %s has the gaps %q for %q, expected %q", n.now/second, r.self.ID, got, limit, want)
	}
	return gaps
}

// A story is what happens to a trio, with the gaps that a then reports.
type story struct {
	events func(*trio)
	gaps   string
}

func expectStories(t *testing.T, all map[string]story) {
	for name, c := range all {
		t.Run(name, func(t *testing.T) {
			n := newTrio(t)
			c.events(n)
			n.expect(n.a, "api", c.gaps)
		})
	}
}
