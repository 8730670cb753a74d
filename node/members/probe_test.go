package members

import (
	"testing"
	"testing/synctest"
	"time"

	"github.com/hashicorp/memberlist"
)

// Two nodes start together and do not reach each other. Each decides nothing, although gossip finds the other
// one dead and lists it again by turns.
func TestJoiningMemberThatIsNotReached(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := memberTable{requireReachable: true}
		r.init(meta{ID: "a", Incarnation: 1})
		r.allowActivation()
		other := meta{ID: "b", Incarnation: 2, State: Joining, Peer: "10.0.0.2:7947", MaxProtocol: 4}
		data, err := other.encode(512)
		if err != nil {
			t.Fatal(err)
		}
		b := &memberlist.Node{Name: "b-2", Meta: data}
		expect := func(when string, want bool) {
			t.Helper()
			if got := r.view().Self().Cleared; got != want {
				t.Errorf("%s: cleared to become active: %t, want %t", when, got, want)
			}
		}
		r.upsert(b)
		expect("while both join", true)
		r.handleLeave(b)
		expect("when gossip finds the other one dead", false)
		r.upsert(b)
		expect("when it is listed again", false)
		r.handleLeave(b)
		time.Sleep(relistWindow + time.Second)
		expect("when it has been dead for long", true)
		r.upsert(b)
		r.startDueProbes()
		r.recordProbe(2, Resident{}, Alive)
		expect("when it answers", true)
	})
}
