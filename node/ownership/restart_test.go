package ownership

import (
	"maps"
	"strings"
	"testing"
	"time"

	"github.com/tokenring/tokenring/test/support/alloc"
	"github.com/tokenring/tokenring/test/support/testseed"
)

// A simDisk is what a node keeps when it ends.
type simDisk struct {
	ids   []string
	kept  []Kept
	spent []spending
}

func keep(n *simNode) simDisk {
	d := simDisk{ids: n.machine.Companions()}
	for i := range n.stores {
		d.kept, d.spent = append(d.kept, n.machine.Keep(i)), append(d.spent, maps.Clone(n.stores[i].spent))
	}
	return d
}

func (d simDisk) restore(n *simNode) {
	for i := range d.kept {
		n.machine.Restore(i, d.kept[i])
		n.stores[i].spent = maps.Clone(d.spent[i])
	}
	n.machine.Await(d.ids)
}

func (s *simulation) recallFrom(n *simNode, boot uint64) {
	var parts []int
	for i, forked := range s.forked {
		if forked && n.stores[i].role == Holds {
			parts = append(parts, i)
		}
	}
	if len(parts) > 0 {
		s.push(n.Boot, boot, Fetch{Claim: Recall, Parts: parts})
	}
}

// play lets time pass until something is true, or for too long.
func (s *simulation) play(what string, done func() bool) {
	for begin := s.now; !done() && s.err == nil; s.step() {
		if s.now-begin > time.Minute {
			s.fail("after %v, %s: %s", s.now-begin, what, s.settled())
		}
	}
}

// All nodes stop and start again, in any order. Each partition then has a holder that knows all that was
// spent, also if one node starts a quarter of a minute after the others.
func TestFullStop(t *testing.T) {
	alloc.SkipUnderRace(t)
	for _, stop := range []string{"planned", "crash"} {
		for _, late := range []bool{false, true} {
			t.Run(stop+map[bool]string{true: ", one starts late"}[late], func(t *testing.T) {
				t.Parallel()
				for seed := range testseed.Count(t, scheduleCount()) {
					s := newSimulation(seed, faults{})
					s.disks = map[string]simDisk{}
					s.fullStop(stop == "planned", late)
					if s.err != nil {
						t.Fatalf("seed %d: %v (repeat it with SEED=%d and -run '%s')\n%s",
							seed, s.err, seed, t.Name(), strings.Join(s.trace[max(0, len(s.trace)-*lines):], "\n"))
					}
				}
			})
		}
	}
}

func (s *simulation) fullStop(planned, late bool) {
	for len(s.nodes) < 3 {
		s.start("")
	}
	for _, n := range s.nodes { // those that were started without a disk
		n.machine.config.Keeps = true
	}
	s.play("no cluster", func() bool { return s.settled() == "" })
	for range 300 {
		s.step()
	}
	if planned {
		for _, boot := range s.boots() {
			if n := s.nodes[boot]; n != nil {
				s.logf("%d leaves", boot)
				s.do(n, n.machine.Leave(s.now))
				for range s.rand.IntN(200) {
					s.stepBeforeEnd()
				}
			}
		}
		for len(s.nodes) > 0 {
			s.step()
		}
	}
	for _, boot := range s.boots() {
		s.end(s.nodes[boot], false)
	}
	clear(s.links)
	s.crashed = false

	ids := []string{}
	for id := range s.disks {
		ids = append(ids, id)
	}
	s.rand.Shuffle(len(ids), func(i, j int) { ids[i], ids[j] = ids[j], ids[i] })
	s.split = late // for a while the partition is held by a node that does not know everything
	for i, id := range ids {
		if late && i == len(ids)-1 {
			s.play("the others do not settle", func() bool { return s.settled() == "" })
			for range 300 {
				s.step()
			}
		}
		s.start(id)
		for range s.rand.IntN(100) {
			s.step()
		}
	}
	s.quiet = true
	s.play("no cluster after the stop", func() bool { return s.settled() == "" })
	for i := range simPartitions {
		for _, n := range s.nodes {
			if n.stores[i].role == Holds {
				s.mustHave(n, i, s.spent[i])
			}
		}
	}
}

// stepBeforeEnd is step, but starts no new node once all have ended.
func (s *simulation) stepBeforeEnd() {
	if len(s.nodes) > 0 {
		s.step()
	}
}
