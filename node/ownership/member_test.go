package ownership

import (
	"math/rand/v2"
	"testing"
	"time"
)

// A member that gossip never lists has said hello. It is out three seconds after its stream has ended, even
// if another program answers at its port.
func TestUnlistedMemberIsOutWithItsStream(t *testing.T) {
	m := New(Config{
		Self: Member{ID: "a", Boot: 1, State: Joining}, Partitions: 1, Rand: rand.New(rand.NewPCG(1, 1)),
		Place: func([]string, string) (owners, heirs []string) { return []string{"a"}, []string{""} },
	})
	b := Member{ID: "b", Boot: 2, State: Active}
	m.Gossip(0, View{Addr: "a:1", Cleared: true})
	m.Hear(0, b.Boot, Hello{Members: []Member{b}, Last: make([]Epoch, 1)})
	ended := 10 * time.Second
	for now := time.Duration(0); now < ended; now += time.Second {
		m.Tick(now)
	}
	if m.members[b.Boot].offline || !m.Hears(b.Boot) {
		t.Fatal("a member whose stream is open is out")
	}
	m.Hear(ended, b.Boot, Beat{})
	m.Ended(ended, b.Boot)
	m.Tick(ended + unreachableTimeout - time.Millisecond)
	if m.members[b.Boot].offline {
		t.Errorf("out after %v, want %v", unreachableTimeout-time.Millisecond, unreachableTimeout)
	}
	if m.Tick(ended + unreachableTimeout); !m.members[b.Boot].offline {
		t.Errorf("not out %v after its stream has ended", unreachableTimeout)
	}
}
