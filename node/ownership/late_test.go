package ownership

import (
	"math/rand/v2"
	"slices"
	"testing"
	"time"
)

// The answer to a handover is lost, so its sender still holds the frozen partition and takes no changes for a
// replica. When the sender asks again, it gets the answer and then a whole replica.
func TestCopyAfterALateAnswer(t *testing.T) {
	m := New(Config{
		Self: Member{ID: "a", Boot: 1, State: Joining}, Partitions: 1, Replicas: 1, Rand: rand.New(rand.NewPCG(1, 1)),
		Place: func([]string, string) (owners, heirs []string) { return []string{"a"}, []string{"b"} },
	})
	b, held := Member{ID: "b", Boot: 2, State: Active}, Epoch{2, 2}
	greet := func(holdings ...Holding) {
		m.Up(0, b.Boot)
		m.Hear(0, b.Boot, Hello{Members: []Member{b}, Held: holdings, Last: []Epoch{held}})
	}
	m.Gossip(0, View{Addr: "a:1", Members: []Listed{{Member: b}}, Cleared: true})
	greet(Holding{0, held})
	if !m.TakesCopy(b.Boot, 0, held, 1, true, true) {
		t.Fatal("the replica is not taken")
	}
	offer := Handover{Parts: []Holding{{0, held.afterHandover(1)}}, From: []Epoch{held}}
	if m.Hear(0, b.Boot, offer); m.Place(0).Role != Holds {
		t.Fatalf("the node is %v, want %v", m.Place(0).Role, Holds)
	}
	m.Down(0, b.Boot) // the answer is lost too
	greet()           // a hello does not name frozen partitions
	m.Copied(0, b.Boot)
	effects := m.Hear(0, b.Boot, offer)
	if !slices.ContainsFunc(effects, func(e Effect) bool { c, ok := e.(StartReplica); return ok && c.To == b.Boot && c.Whole }) {
		t.Errorf("no whole replica follows the answer: %v", effects)
	}
}

// A node hands a partition over and meets a third holder before the answer arrives. If the next holder has
// taken the partition, it has everything that was spent here. So no stash is needed.
func TestThirdHolderDuringAHandover(t *testing.T) {
	const self, next, third = 1, 2, 3
	for answer, want := range map[string]bool{"accepted": false, "refused": true} {
		t.Run(answer, func(t *testing.T) {
			m := New(Config{
				Self: Member{ID: "a", Boot: self, State: Joining}, Partitions: 1, Replicas: 1, Rand: rand.New(rand.NewPCG(1, 1)),
				Place: func(ids []string, _ string) (owners, heirs []string) { return ids[len(ids)-1:], ids[:1] },
			})
			now, stashed := time.Duration(0), false
			note := func(effects []Effect) {
				stashed = stashed || slices.ContainsFunc(effects, func(e Effect) bool { _, ok := e.(Stash); return ok })
			}
			note(m.Gossip(now, View{Addr: "a:1", Cleared: true}))
			for m.Place(0).Role != Holds && now < time.Minute {
				now += claimDelay
				note(m.Tick(now))
			}
			held := m.parts[0].epoch
			b := Member{ID: "b", Boot: next, State: Active}
			note(m.Gossip(now, View{Addr: "a:1", Members: []Listed{{Member: b}}, Cleared: true}))
			note(m.Up(now, next))
			note(m.Hear(now, next, Hello{Members: []Member{b}, Last: []Epoch{{}}}))
			note(m.Copied(0, next))
			if p := &m.parts[0]; p.role != Frozen || p.nextOwner != next {
				t.Fatalf("the partition is %v, want a handover", p.role)
			}
			offer := Holding{0, m.parts[0].nextEpoch}

			c, rival := Member{ID: "aa", Boot: third, State: Active}, Epoch{held.Counter, third}
			note(m.Gossip(now, View{Addr: "a:1", Members: []Listed{{Member: b}, {Member: c}}, Cleared: true}))
			note(m.Up(now, third))
			note(m.Hear(now, third, Hello{Members: []Member{c}, Held: []Holding{{0, rival}}, Last: []Epoch{rival}}))
			if stashed {
				t.Fatal("the node stashes what the next holder may have taken over")
			}
			if answer == "accepted" {
				note(m.Hear(now, next, Accepted{[]Holding{offer}}))
			} else {
				note(m.Hear(now, next, Refused{[]Holding{offer}}))
			}
			if stashed != want || m.Place(0).Role != None {
				t.Errorf("stashed is %t and the role %v, want %t and %v", stashed, m.Place(0).Role, want, None)
			}
		})
	}
}

// All nodes believe that a node holds a partition, but the handover to it was lost. They let no other node
// claim the partition, so this one does, even if the partition belongs elsewhere.
func TestHolderThatNeverHeardOfIt(t *testing.T) {
	m := New(Config{
		Self: Member{ID: "a", Boot: 1, State: Joining}, Partitions: 1, Replicas: 1, Rand: rand.New(rand.NewPCG(1, 1)),
		Place: func([]string, string) (owners, heirs []string) { return []string{"b"}, []string{"a"} },
	})
	b, lost := Member{ID: "b", Boot: 2, State: Active}, Epoch{3, 1}
	m.Gossip(0, View{Addr: "a:1", Members: []Listed{{Member: b}}, Cleared: true})
	m.Up(0, b.Boot)
	m.Hear(0, b.Boot, Hello{Members: []Member{b}, Last: []Epoch{lost}})
	for now := time.Duration(0); now < time.Minute && m.Place(0).Role != Holds; now += claimDelay {
		m.Hear(now, b.Boot, Beat{})
		for _, e := range m.Tick(now) {
			if s, ok := e.(Send); ok {
				if a, ok := s.Message.(Ask); ok {
					m.Hear(now, b.Boot, Answer{Claim: a.Claim, Members: []Member{b}, Parts: []Verdict{{Partition: 0, Yes: true, Last: lost}}})
				}
			}
		}
	}
	if p := m.Place(0); p.Role != Holds {
		t.Errorf("the partition is %v, want %v", p.Role, Holds)
	}
}
