package ownership

import (
	"math/rand/v2"
	"testing"
	"time"
)

// A lone is the machine of node "a" with boot 1, which should own the only partition. The test speaks for the others.
type lone struct {
	*Machine
	others []Member
	clock  time.Duration
	sent   []Send
}

func newLone(minNodes int, others ...Member) *lone {
	l := &lone{others: others, Machine: New(Config{
		Self: Member{ID: "a", Boot: 1, State: Joining}, Partitions: 1, Replicas: 1, MinNodes: minNodes, Rand: rand.New(rand.NewPCG(1, 1)),
		Place: func([]string, string) (owners, heirs []string) { return []string{"a"}, []string{"b"} },
	})}
	view := View{Addr: "a:1", Cleared: true}
	for _, x := range others {
		view.Members = append(view.Members, Listed{Member: x})
	}
	l.do(l.Gossip(0, view))
	for _, x := range others {
		l.greet(x, Epoch{})
	}
	return l
}

func (l *lone) do(effects []Effect) {
	for _, e := range effects {
		if s, ok := e.(Send); ok {
			l.sent = append(l.sent, s)
		}
	}
}

func (l *lone) greet(x Member, last Epoch) {
	l.do(l.Up(l.clock, x.Boot))
	l.do(l.Hear(l.clock, x.Boot, Hello{Members: []Member{x}, Last: []Epoch{last}}))
}

// run lets time pass, in which the reached members send heartbeats and agree to all claims. They name l.others as members,
// and say that they have this replica. It returns the fetches that they got.
func (l *lone) run(d time.Duration, replica Version, reached ...Member) (fetches []Fetch) {
	for end := l.clock + d; l.clock < end; {
		l.clock += 20 * time.Millisecond
		l.do(l.Tick(l.clock))
		sent := l.sent
		l.sent = nil
		for _, x := range reached {
			l.Acknowledged(l.clock, x.Boot, false)
			l.do(l.Hear(l.clock, x.Boot, Beat{}))
			for _, s := range sent {
				if f, ok := s.Message.(Fetch); ok && s.To == x.Boot {
					fetches = append(fetches, f)
				} else if a, ok := s.Message.(Ask); ok && s.To == x.Boot {
					verdicts := []Verdict{{Yes: true, Copy: replica}}[:len(a.Parts)]
					l.do(l.Hear(l.clock, x.Boot, Answer{Claim: a.Claim, Members: l.others, Parts: verdicts}))
				}
			}
		}
	}
	return fetches
}

var (
	nodeB, nodeC = Member{ID: "b", Boot: 2, State: Active}, Member{ID: "c", Boot: 3, State: Active}
	someReplica  = Version{Complete: true, Epoch: Epoch{2, 9}, Seq: 1}
)

func TestFetchLastsWhileItProgresses(t *testing.T) {
	l := newLone(0, nodeB)
	fetches := l.run(time.Second, someReplica, nodeB)
	for range 20 {
		l.Exporting(l.clock, nodeB.Boot)
		fetches = append(fetches, l.run(3*time.Second, someReplica, nodeB)...)
	}
	if len(fetches) != 1 {
		t.Fatalf("%d fetches in a minute of slow progress, want 1", len(fetches))
	}
	if l.Fetched(nodeB.Boot, 0, fetches[0].Claim); l.Place(0).Role != Holds {
		t.Errorf("the partition is %v after its replica has arrived", l.Place(0).Role)
	}
}

// An owner has crashed, and restarts from its snapshot before any node has claimed its partition.
func TestLiveReplicaBeatsTheSnapshotOfItsOwner(t *testing.T) {
	for running, want := range map[bool]int{true: 1, false: 0} {
		l := newLone(0, nodeB)
		l.Restore(0, Kept{Last: someReplica.Epoch, Version: Version{Complete: true, Epoch: someReplica.Epoch, Seq: 1<<64 - 1}})
		l.rejoined = running
		if got := len(l.run(time.Second, someReplica, nodeB)); got != want {
			t.Errorf("the cluster has kept running %t: %d fetches, want %d", running, got, want)
		}
	}
}

func TestFetchIsRepeated(t *testing.T) {
	for name, c := range map[string]struct {
		fault func(*lone)
		wait  time.Duration
	}{
		"without progress":               {func(*lone) {}, fetchTimeout},
		"after the outgoing stream ends": {func(l *lone) { l.Down(l.clock, nodeB.Boot); l.greet(nodeB, Epoch{}) }, 200 * time.Millisecond},
		"after the incoming stream ends": {func(l *lone) { l.Ended(l.clock, nodeB.Boot); l.greet(nodeB, Epoch{}) }, 200 * time.Millisecond},
	} {
		l := newLone(0, nodeB)
		l.run(time.Second, someReplica, nodeB)
		if c.fault(l); len(l.run(c.wait, someReplica, nodeB)) != 1 {
			t.Errorf("%s: the fetch is not repeated once within %v", name, c.wait)
		}
	}
}
