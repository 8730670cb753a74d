package ownership

import (
	"math/rand/v2"
	"testing"
	"time"
)

// Node b holds the partition that is placed on the joining node, and never offers it.
func TestReadyBesideAnOwnerThatWithholds(t *testing.T) {
	held := Epoch{2, nodeB.Boot}
	for name, c := range map[string]struct{ copied, answers, ready bool }{
		"a complete replica":    {true, true, true},
		"an incomplete replica": {false, true, false},
		"a stalled owner":       {true, false, false},
	} {
		l := &lone{others: []Member{nodeB}, Machine: New(Config{
			Self: Member{ID: "a", Boot: 1, State: Joining}, Partitions: 1, Replicas: 1, Rand: rand.New(rand.NewPCG(1, 1)),
			Place: func([]string, string) (owners, heirs []string) { return []string{"a"}, []string{"b"} },
		})}
		l.Gossip(0, View{Addr: "a:1", Cleared: true, Members: []Listed{{Member: nodeB}}})
		l.greet(nodeB, held)
		l.TakesCopy(nodeB.Boot, 0, held, 1, true, c.copied)
		if l.run(withheldAfter-time.Second, Version{}, nodeB); l.NotReady() == "" {
			t.Errorf("%s: the node has not waited for a handover", name)
		}
		if c.answers {
			l.run(withheldAfter, Version{}, nodeB)
		} else {
			l.run(withheldAfter, Version{})
		}
		if ready := l.NotReady() == ""; ready != c.ready || l.Place(0).Role.owns() {
			t.Errorf("%s: ready is %t with the role %v, want %t without the partition", name, ready, l.Place(0).Role, c.ready)
		}
	}
}
