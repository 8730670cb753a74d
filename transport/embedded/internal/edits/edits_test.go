package edits

import (
	"context"
	"errors"
	"fmt"
	"testing"
	"testing/synctest"
	"time"

	"github.com/tokenring/tokenring/node/limits"
	"github.com/tokenring/tokenring/node/members"
	"github.com/tokenring/tokenring/node/protocol"
	"github.com/tokenring/tokenring/transport/internal/turns"
)

// A fakeCluster grants every turn, and responds with the id of the member in place of its edits.
type fakeCluster struct{ view members.View }

func (c *fakeCluster) View() members.View     { return c.view }
func (c *fakeCluster) State() members.State   { return c.view.Self().State }
func (*fakeCluster) EditsOf(limits.ID) []byte { return []byte("own") }

func (*fakeCluster) Turn(_ context.Context, of members.Member, _ limits.ID) ([]byte, func(), error) {
	return []byte(of.ID), func() {}, nil
}

func TestTurnSkipsDeadAndOlderMembers(t *testing.T) {
	cluster := &fakeCluster{members.View{
		{ID: "z", Self: true, State: members.Active},
		{ID: "a", State: members.Dead, Protocol: protocol.EditTurns},
		{ID: "b", State: members.Active, Protocol: protocol.EditTurns - 1},
		{ID: "c", State: members.Active, Protocol: protocol.EditTurns},
		{ID: "d", State: members.Leaving, Protocol: protocol.EditTurns},
	}}
	messages, end, err := New(cluster, cluster, cluster).TakeTurn(limits.ID{Limit: "api"})
	if err != nil {
		t.Fatal(err)
	}
	end()
	if got := fmt.Sprintf("%s", messages); got != "[c d]" {
		t.Errorf("the turn was granted by %s, want c and d", got)
	}
}

func TestGrantedTurnBlocksLocalCommands(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		cluster := &fakeCluster{members.View{{ID: "a", Self: true, State: members.Joining}}}
		c, scope := New(cluster, cluster, cluster), limits.ID{Limit: "api"}
		c.GossipStarted()
		edits, end, err := c.GrantTurn(t.Context(), scope)
		if err != nil || string(edits) != "own" {
			t.Fatalf("got %q and %v", edits, err)
		}
		defer end()
		began := time.Now()
		_, _, err = c.TakeTurn(scope)
		if waited := time.Since(began); !errors.Is(err, turns.ErrBusy) || waited != joinTimeout+turnTimeout {
			t.Errorf("got %v after %v", err, waited)
		}
	})
}

func TestIsolation(t *testing.T) {
	cluster := &fakeCluster{members.View{{Self: true, State: members.Joining}}}
	c := New(cluster, cluster, cluster)
	if c.Isolated() {
		t.Error("the node is isolated before gossip starts")
	}
	c.GossipStarted()
	self, alone := members.Member{Self: true, State: members.Active}, members.Member{Self: true, State: members.Active, Alone: true}
	for _, step := range []struct {
		name     string
		view     members.View
		isolated bool
	}{
		{"joining", cluster.view, true},
		{"no seed was reached", members.View{alone}, true},
		{"a seed has responded, but is no member yet", members.View{self}, true},
		{"another member is known", members.View{self, {State: members.Active}}, false},
		{"that member has failed", members.View{self, {State: members.Dead}}, false},
	} {
		cluster.view = step.view
		c.SetView(step.view)
		if c.Isolated() != step.isolated {
			t.Errorf("%s: isolated is %t", step.name, c.Isolated())
		}
	}
}
