package members

import (
	"log/slog"
	"testing"
	"testing/synctest"
	"time"

	"github.com/hashicorp/memberlist"

	"github.com/tokenring/tokenring/test/support/golden"
	"github.com/tokenring/tokenring/test/support/wait"
)

func TestSecondBootOfAnID(t *testing.T) {
	t.Run("the old one answers", func(t *testing.T) {
		old := start(t, Config{ID: "a", Boot: 9})
		wait.For(t, slow, "the old boot to be active", old.active)
		second := start(t, Config{ID: "a", Boot: 3, Seeds: []string{old.Gossip()}, Prober: probe{9: true}})
		select {
		case err := <-second.Failed():
			golden.Error(t, "", err)
		case <-time.After(slow):
			t.Fatal("the second boot was not ended")
		}
		if second.active() {
			t.Error("the second boot became active")
		}
		if !old.active() {
			t.Error("the first boot is not active any more")
		}
	})
	t.Run("the old one is dead", func(t *testing.T) {
		synctest.Test(t, func(t *testing.T) {
			var network memoryNetwork
			witness := network.start(t, 1, Config{ID: "w"})
			old := network.start(t, 2, Config{ID: "a", Seeds: []string{witness.Gossip()}})
			wait.For(t, slow, "the old boot to be listed", func() bool { return witness.sees("a", Active) })
			old.die(t)
			again := network.start(t, 3, Config{ID: "a", Seeds: []string{witness.Gossip()}})
			wait.For(t, slow, "the new boot to be listed as joining", func() bool { return witness.sees("a", Joining) || witness.sees("a", Dead) })
			wait.For(t, slow, "the new boot to be active", again.active)
			wait.For(t, slow, "the old boot to be forgotten", func() bool {
				return len(witness.View()) == 2 && witness.sees("a", Active)
			})
		})
	})
}

// Gossip does not tell a joining node of a boot that is suspected to be dead. An exchange of states does, and
// the node waits until that boot is not listed there.
func TestSuspectedBootOfAnID(t *testing.T) {
	list := func(s memberlist.NodeStateType) []*memberlist.Node {
		data, err := meta{ID: "a", Incarnation: 9, State: Active, Cluster: "test", Peer: "127.0.0.1:1", MinProtocol: MinProtocol, MaxProtocol: MaxProtocol}.encode(512)
		if err != nil {
			t.Fatal(err)
		}
		return []*memberlist.Node{{Name: "b@1", Meta: []byte(`{"i":"b","b":1,"s":2,"c":"test","v":3,"w":4}`)}, {Name: "a@9", Meta: data, State: s}}
	}
	for _, c := range []struct {
		state   memberlist.NodeStateType
		answers bool
		waits   bool
	}{
		{memberlist.StateSuspect, false, true},
		{memberlist.StateSuspect, true, true},
		{memberlist.StateAlive, false, true},
		{memberlist.StateDead, false, false},
		{memberlist.StateLeft, false, false},
	} {
		m := New(Config{ID: "a", Boot: 3, Cluster: "test", Prober: probe{9: c.answers}, Logger: slog.New(slog.DiscardHandler)})
		if err := (*admissionDelegate)(&m.table).NotifyMerge(list(c.state)); err != nil {
			t.Fatal(err)
		}
		if got := len(m.table.duplicateIncarnations()) > 0; got != c.waits {
			t.Fatalf("listed as %v: waits = %v, want %v", c.state, got, c.waits)
		}
		if !c.waits {
			continue
		}
		m.checkActivation(t.Context())
		if m.table.state() != Joining {
			t.Errorf("listed as %v: the second boot became %v", c.state, m.table.state())
		}
		if ended := len(m.failed) > 0; ended != c.answers {
			t.Errorf("the other boot answers = %v: ended = %v", c.answers, ended)
		}
		m.table.beginRound()
		m.table.endRound() // no other node lists it
		if got := m.table.duplicateIncarnations(); len(got) > 0 {
			t.Errorf("gone from all lists, and still waited for: %+v", got)
		}
	}
}

func TestWhoYields(t *testing.T) {
	at := func(s State, boot uint64) Member { return Member{State: s, Boot: boot} }
	for _, c := range []struct {
		other, self Member
		want        bool
	}{
		{at(Joining, 1), at(Active, 2), true},
		{at(Active, 2), at(Joining, 1), false},
		{at(Joining, 2), at(Joining, 1), true},
		{at(Joining, 1), at(Joining, 2), false},
		{at(Active, 2), at(Active, 1), true},
		{at(Active, 1), at(Active, 2), false},
	} {
		if got := otherMustStop(c.other, c.self); got != c.want {
			t.Errorf("%v %d yields to %v %d = %v, want %v", c.other.State, c.other.Boot, c.self.State, c.self.Boot, got, c.want)
		}
	}
}
