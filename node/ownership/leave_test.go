package ownership

import (
	"math/rand/v2"
	"slices"
	"testing"
	"time"
)

// A node leaves in the middle of a claim. It then agrees to the claim of the node that should hold the
// partition now, even if that one has the greater boot.
func TestLeavingNodeGivesUpClaims(t *testing.T) {
	m := New(Config{
		Self: Member{ID: "a", Boot: 1, State: Joining}, Partitions: 1, Rand: rand.New(rand.NewPCG(1, 1)),
		Place: func([]string, string) (owners, heirs []string) { return []string{"a"}, []string{""} },
	})
	b := Member{ID: "b", Boot: 2, State: Active}
	m.Gossip(0, View{Addr: "a:1", Members: []Listed{{Member: b}}, Cleared: true})
	m.Up(0, b.Boot)
	m.Hear(0, b.Boot, Hello{Members: []Member{b}, Last: make([]Epoch, 1)})
	m.Tick(2 * claimDelay)
	ask := Ask{Claim: 1, Parts: []Holding{{0, Epoch{}}}}
	if got := m.Place(0).Role; got != Claiming || verdict(m.Hear(2*claimDelay, b.Boot, ask)) {
		t.Fatalf("the node is %v, want %v, and no consent", got, Claiming)
	}
	m.Leave(2 * claimDelay)
	if got := m.Place(0).Role; got != None || !verdict(m.Hear(2*claimDelay, b.Boot, ask)) {
		t.Errorf("leaving, the node is %v, want %v, and consent", got, None)
	}
	if effects := m.Hear(3*claimDelay, b.Boot, Answer{Claim: 1, Parts: []Verdict{{Yes: true}}}); m.Place(0).Role != None {
		t.Errorf("after a late answer the node is %v: %v", m.Place(0).Role, effects)
	}
	for now := 3 * claimDelay; now < 3*time.Second; now += claimDelay {
		m.Tick(now)
	}
	if got := m.Place(0).Role; got != None {
		t.Errorf("later, the leaving node is %v, want %v", got, None)
	}
}

// After a split, this node sets its replica aside for a newer holder from the other side. If the old holder then ends
// without having passed on what it has spent, that replica is the last copy.
func TestReplicaOfANodeThatLeavesUnfinished(t *testing.T) {
	for _, c := range []struct {
		goodbye Goodbye
		sent    bool
	}{{Goodbye{Unfinished: true}, true}, {Goodbye{}, false}} {
		m := New(Config{
			Self: Member{ID: "a", Boot: 1, State: Joining}, Partitions: 1, Replicas: 1, Rand: rand.New(rand.NewPCG(1, 1)),
			Place: func([]string, string) (owners, heirs []string) { return []string{"c"}, []string{""} },
		})
		old, newer := Member{ID: "b", Boot: 2, State: Active}, Member{ID: "c", Boot: 3, State: Active}
		m.Gossip(0, View{Addr: "a:1", Members: []Listed{{Member: old}, {Member: newer}}, Cleared: true})
		for _, x := range []Member{old, newer} {
			m.Up(0, x.Boot)
			m.Hear(0, x.Boot, Hello{Members: []Member{x}, Last: make([]Epoch, 1)})
		}
		m.TakesCopy(old.Boot, 0, Epoch{Counter: 2, Boot: old.Boot}, 1, true, true)
		m.Hear(0, newer.Boot, Drop{Parts: []Holding{{0, Epoch{Counter: 4, Boot: newer.Boot}}}})
		m.Hear(0, old.Boot, c.goodbye)
		sent := slices.ContainsFunc(m.Ended(0, old.Boot), func(e Effect) bool {
			export, ok := e.(Export)
			return ok && export.Merge && export.To == newer.Boot
		})
		if sent != c.sent {
			t.Errorf("after %+v the replica is sent: %t, want %t", c.goodbye, sent, c.sent)
		}
	}
}

// A node that ends with a partition which no other node could take says so.
func TestGoodbyeOfTheLastNode(t *testing.T) {
	m := New(Config{
		Self: Member{ID: "a", Boot: 1, State: Joining}, Partitions: 1, Rand: rand.New(rand.NewPCG(1, 1)),
		Place: func([]string, string) (owners, heirs []string) { return []string{"a"}, []string{""} },
	})
	m.Gossip(0, View{Addr: "a:1", Cleared: true})
	if m.Goodbye().Unfinished {
		t.Error("a node that holds nothing is unfinished")
	}
	m.Tick(2 * claimDelay)
	if m.Leave(2 * claimDelay); !m.Drained() || !m.Goodbye().Unfinished {
		t.Errorf("the last node is drained: %t, with %+v; want it drained and unfinished", m.Drained(), m.Goodbye())
	}
}

// verdict returns what the answer among the effects says of its only partition.
func verdict(effects []Effect) bool {
	for _, e := range effects {
		if s, ok := e.(Send); ok {
			if a, ok := s.Message.(Answer); ok {
				return a.Parts[0].Yes
			}
		}
	}
	return false
}

// The next owner is lost before it answers a handover, so the leaving node may have the only copy.
func TestUnansweredHandoverIsNoSuccess(t *testing.T) {
	l := newLone(0, nodeB)
	l.run(time.Second, Version{}, nodeB)
	l.config.Place = func(ids []string, _ string) (owners, heirs []string) {
		return []string{append(ids, "")[0]}, []string{""}
	}
	l.Leave(l.clock)
	l.Copied(0, nodeB.Boot)
	l.expect(t, "during the handover", Frozen, false)
	l.Ended(l.clock, nodeB.Boot)
	if effects := l.Gone(l.clock, nodeB.Boot); slices.Contains(effects, Effect(SetRole{0, None, Epoch{}, Given})) {
		t.Error("the partition counts as handed over")
	}
	if parts, _ := l.Stranded(); len(parts) != 1 {
		t.Errorf("the stranded partitions are %v, want the one", parts)
	}
}

// A replica from disk may have more than its owner. The node is neither drained nor free of stranded usage until it has delivered that.
func TestDrainedAndStrandedAgreeOnAKeptReplica(t *testing.T) {
	for _, keeps := range []bool{false, true} {
		m := New(Config{
			Self: Member{ID: "a", Boot: 1, State: Joining}, Partitions: 1, Replicas: 1, Keeps: keeps, Rand: rand.New(rand.NewPCG(1, 1)),
			Place: func([]string, string) (owners, heirs []string) { return []string{"b"}, []string{""} },
		})
		expect := func(when string, stranded int) {
			t.Helper()
			if parts, _ := m.Stranded(); len(parts) != stranded || m.Drained() != (stranded == 0) {
				t.Errorf("with Keeps %t, %s: drained is %t with the stranded partitions %v, want %d", keeps, when, m.Drained(), parts, stranded)
			}
		}
		m.Restore(0, Kept{Last: someReplica.Epoch, Version: someReplica})
		joiner := Member{ID: nodeB.ID, Boot: nodeB.Boot, State: Joining}
		m.Gossip(0, View{Addr: "a:1", Members: []Listed{{Member: joiner}}, Cleared: true})
		m.Up(0, nodeB.Boot)
		m.Hear(0, nodeB.Boot, Hello{Members: []Member{joiner}, Last: make([]Epoch, 1)})
		m.Leave(0)
		expect("while the other node joins", 1)
		m.Hear(0, nodeB.Boot, Announce{Members: []Member{nodeB}})
		expect("while the partition has no owner", 1)

		effects := m.Hear(0, nodeB.Boot, Announce{Held: []Holding{{0, Epoch{Counter: 4, Boot: nodeB.Boot}}}})
		at := slices.IndexFunc(effects, func(e Effect) bool {
			export, ok := e.(Export)
			return ok && export.Merge && export.To == nodeB.Boot
		})
		if at < 0 {
			t.Fatalf("with Keeps %t, the replica is not sent to the new owner: %v", keeps, effects)
		}
		expect("while the replica is on its way", 1)
		m.Delivered(0, effects[at].(Export).Number)
		expect("after its delivery", 0)
	}
}

// The holder has sent its Drop before this node had a reason to keep the replica.
func TestAKeptReplicaIsDeliveredUnasked(t *testing.T) {
	m := New(Config{
		Self: Member{ID: "a", Boot: 1, State: Joining}, Partitions: 1, Rand: rand.New(rand.NewPCG(1, 1)),
		Place: func([]string, string) (owners, heirs []string) { return []string{"b"}, []string{""} },
	})
	m.Restore(0, Kept{Last: someReplica.Epoch, Version: someReplica})
	m.Gossip(0, View{Addr: "a:1", Members: []Listed{{Member: nodeB}}, Cleared: true})
	m.Up(0, nodeB.Boot)
	m.Hear(0, nodeB.Boot, Hello{Members: []Member{nodeB}, Last: []Epoch{{Counter: 4, Boot: nodeB.Boot}}})
	for now := time.Duration(0); now < 2*unrequestedTimeout; now += heartbeatInterval {
		m.Hear(now, nodeB.Boot, Beat{})
		for _, e := range m.Tick(now) {
			if export, ok := e.(Export); ok && export.Merge && export.To == nodeB.Boot {
				return
			}
		}
	}
	t.Errorf("the replica was not sent: %+v", m.Custody(0))
}
