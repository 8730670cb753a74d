package members

import (
	"testing"
	"testing/synctest"
	"time"

	"github.com/hashicorp/memberlist"
)

// A dead member is forgotten after an hour, also one that never answered a probe.
func TestDeadMembersAreForgotten(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		for _, answered := range []bool{true, false} {
			r := memberTable{requireAuth: true}
			r.init(meta{ID: "a", Incarnation: 1})
			dead := entry{Member: Member{ID: "b", Boot: 2, State: Dead, Gossip: "10.0.0.2:7946"}, diedAt: time.Now()}
			dead.everResponded = answered
			r.others["b"] = dead
			time.Sleep(deadRetention)
			if r.view(); len(r.lostAddrs()) != 1 {
				t.Errorf("answered %t: a dead member is forgotten too early", answered)
			}
			time.Sleep(time.Second)
			if r.view(); len(r.lostAddrs()) != 0 {
				t.Errorf("answered %t: a dead member is never forgotten", answered)
			}
		}
	})
}

// A node was killed and started again, and then it left. Nobody misses it, so it is not listed as dead.
func TestPlannedExitAfterADeath(t *testing.T) {
	r := memberTable{}
	r.init(meta{ID: "a", Incarnation: 1})
	r.others["b-2"] = entry{Member: Member{ID: "b", Boot: 2, State: Dead}, diedAt: time.Now()}
	r.others["c-4"] = entry{Member: Member{ID: "c", Boot: 4, State: Dead}, diedAt: time.Now()}
	r.others["b-3"] = entry{Member: Member{ID: "b", Boot: 3, State: Leaving}}
	r.handleLeave(&memberlist.Node{Name: "b-3"})
	if v := r.view(); len(v) != 2 || v[1].ID != "c" {
		t.Errorf("listed are %+v, want the node itself and the dead c", v)
	}
}
