package ownership

import (
	"slices"
	"testing"
	"time"
)

func (l *lone) expect(t *testing.T, when string, role Role, below bool) {
	t.Helper()
	if is, _ := l.BelowMinNodes(); l.Place(0).Role != role || is != below {
		t.Fatalf("%s: the partition is %v and below is %t, want %v and %t", when, l.Place(0).Role, is, role, below)
	}
}

// deciding returns a node that needs one of two others, and holds the partition.
func deciding(t *testing.T) *lone {
	l := newLone(2, nodeB, nodeC)
	l.run(time.Second, Version{}, nodeB, nodeC)
	l.expect(t, "at first", Holds, false)
	return l
}

// isolate ends all streams as a firewall does that rejects packets.
func (l *lone) isolate() {
	for _, x := range l.others {
		l.Down(l.clock, x.Boot)
		l.Ended(l.clock, x.Boot)
		l.Gone(l.clock, x.Boot)
	}
}

func TestMinorityPausesAfterASecond(t *testing.T) {
	l := deciding(t)
	l.run(2*time.Second, Version{}, nodeB)
	l.expect(t, "with one other node", Holds, false)
	l.run(silenceTimeout-100*time.Millisecond, Version{})
	l.expect(t, "after a short silence", Holds, false)
	l.run(200*time.Millisecond, Version{})
	l.expect(t, "after a second", Paused, true)
	l.run(time.Second, Version{}, nodeB, nodeC)
	l.expect(t, "after healing", Holds, false)
}

func TestMembersMustHearThisNode(t *testing.T) {
	l := deciding(t)
	for range 12 {
		l.run(100*time.Millisecond, Version{})
		l.Hear(l.clock, nodeB.Boot, Beat{})
		l.Hear(l.clock, nodeC.Boot, Beat{})
	}
	l.expect(t, "without acknowledgements", Paused, true)
}

func TestSharesAreThoseOfTheHealthyCluster(t *testing.T) {
	l := deciding(t)
	l.isolate()
	l.run(time.Minute, Version{})
	if _, healthy := l.BelowMinNodes(); healthy != 3 || l.NotReady() != "" {
		t.Errorf("the healthy cluster has %d nodes, and the node is not ready since %q; want 3 and ready", healthy, l.NotReady())
	}
}

// The network heals link by link. Node c has taken the partition over, and only b reaches it.
func TestPartlyReconnectedOwnerStaysPaused(t *testing.T) {
	l, newer := deciding(t), Epoch{4, nodeC.Boot}
	l.isolate()
	l.expect(t, "cut off", Paused, true)
	l.greet(nodeB, newer)
	l.run(10*time.Second, someReplica, nodeB)
	l.expect(t, "while b names c", Paused, true)

	l.others = []Member{nodeB} // c has died
	fetches := l.run(time.Second, Version{Complete: true, Epoch: newer}, nodeB)
	l.expect(t, "after c has died", Claiming, false)
	if len(fetches) != 1 {
		t.Errorf("%d fetches, want one for the replica with the usage of the majority", len(fetches))
	}
}

func TestFirstNodeIsReadyAndClaimsNothing(t *testing.T) {
	l := newLone(2)
	l.run(time.Minute, Version{})
	if l.expect(t, "alone", None, true); l.NotReady() != "" {
		t.Errorf("not ready: %s", l.NotReady())
	}
	if l.Leave(l.clock); !l.Drained() {
		t.Error("it cannot leave")
	}
}

func TestReplicaWithoutAnOwnerCountsAsUnprotected(t *testing.T) {
	l := newLone(2)
	l.config.Zone = "a"
	l.Restore(0, Kept{Last: someReplica.Epoch, Version: someReplica})
	if l.run(time.Second, Version{}); l.Counts().WithoutZoneCopy != 1 {
		t.Error("the only copy of a partition does not count")
	}
}

// The node restores the minimum of a running cluster, in which another node is still dead.
func TestRunningClusterIsNotAwaited(t *testing.T) {
	for running, want := range map[bool]Role{true: Holds, false: None} {
		l := newLone(2, nodeB)
		l.Await([]string{"a", "b", "c"})
		l.rejoined = running
		l.run(time.Second, Version{}, nodeB)
		l.expect(t, "after a second", want, false)
	}
}

// The majority has decided in a newer epoch, and its owner has died without a complete replica.
func TestResumingOwnerFetchesWhatTheMajorityHasLeft(t *testing.T) {
	newer := Epoch{4, nodeC.Boot}
	for name, c := range map[string]struct {
		replica Version
		fetches int
	}{
		"a part of the newer epoch":  {Version{Epoch: newer, Seq: 1}, 1},
		"a replica of its own epoch": {Version{Complete: true, Epoch: Epoch{2, 1}, Seq: 7}, 0},
	} {
		l := deciding(t)
		l.isolate()
		l.others = []Member{nodeB}
		l.greet(nodeB, newer)
		if got := len(l.run(time.Second, c.replica, nodeB)); got != c.fetches {
			t.Errorf("%s: %d fetches, want %d", name, got, c.fetches)
		}
		if !l.parts[0].noCompleteReplica {
			t.Errorf("%s: the usage of the dead owner does not count as lost", name)
		}
	}
}

// The node has dropped its replica into the stash, and the owner dies before the stash expires.
func TestClaimFindsTheStashOfADeadOwner(t *testing.T) {
	l, held := newLone(2, nodeB, nodeC), Epoch{2, nodeC.Boot}
	l.config.Place = func([]string, string) (owners, heirs []string) { return []string{"b"}, []string{"a"} }
	l.greet(nodeC, held)
	l.run(200*time.Millisecond, Version{}, nodeB, nodeC)
	l.TakesCopy(nodeC.Boot, 0, held, 1, true, true)
	l.Hear(l.clock, nodeC.Boot, Drop{Parts: []Holding{{0, held}}})
	l.Ended(l.clock, nodeC.Boot)
	l.Gone(l.clock, nodeC.Boot)

	effects := l.Hear(l.clock, nodeB.Boot, Ask{Claim: 1, Members: []Member{nodeB}, Parts: []Holding{{0, held}}})
	if !slices.Contains(effects, Effect(MergeStash{0})) {
		t.Error("the stash is not added to the replica")
	}
	l.do(effects)
	if got := l.sent[len(l.sent)-1].Message.(Answer).Parts[0]; !got.Yes || got.Copy.Epoch != held || got.Copy.Complete {
		t.Errorf("the verdict is %+v, want consent with an incomplete replica of %v", got, held)
	}
}

// offered returns the boots of the members to which the node has sent a handover since the last call of lone.run.
func (l *lone) offered() (to []uint64) {
	for _, s := range l.sent {
		if _, ok := s.Message.(Handover); ok {
			to = append(to, s.To)
		}
	}
	return to
}

// The node needs all three members and has lost c. Its partition is now placed on b, which has a complete replica.
func TestPausedPartitionIsOfferedOnlyToItsClaimant(t *testing.T) {
	held := Epoch{2, 1}
	for name, c := range map[string]struct {
		parts  []Holding
		late   time.Duration // between the claim and the end of the copy
		offers int
	}{
		"a claim":                  {[]Holding{{0, held}}, 0, 1},
		"a roll call":              {nil, 0, 0},
		"an expired claim":         {[]Holding{{0, held}}, 2 * silenceTimeout, 0},
		"a claim of a newer epoch": {[]Holding{{0, Epoch{4, nodeC.Boot}}}, 0, 0},
	} {
		l := newLone(3, nodeB, nodeC)
		l.run(time.Second, Version{}, nodeB, nodeC)
		l.config.Place = func([]string, string) (owners, heirs []string) { return []string{"b"}, []string{"b"} }
		l.Ended(l.clock, nodeC.Boot)
		l.Gone(l.clock, nodeC.Boot)
		l.run(5*time.Second, Version{}, nodeB)
		l.expect(t, name, Paused, true)

		l.do(l.Hear(l.clock, nodeB.Boot, Ask{Claim: 1, Members: []Member{nodeB}, Parts: c.parts}))
		l.run(c.late, Version{}, nodeB)
		l.do(l.Copied(0, nodeB.Boot))
		if got := l.offered(); len(got) != c.offers {
			t.Errorf("%s: the partition is offered to %v, want %d offers", name, got, c.offers)
		}
		if c.offers > 0 {
			l.Hear(l.clock, nodeB.Boot, Refused{[]Holding{{0, held.afterHandover(nodeB.Boot)}}})
			l.expect(t, "after a refusal", Paused, true)
		}
	}
}

// The leaving owner may have given the partition up. It would then send the buckets back, and never end.
func TestStashDoesNotGoToALeavingOwner(t *testing.T) {
	for state, sends := range map[State]bool{Active: true, Leaving: false} {
		l := newLone(3, nodeB, nodeC)
		l.run(time.Second, Version{}, nodeB, nodeC)
		l.run(2*time.Second, Version{}, nodeB)
		l.expect(t, "without c", Paused, true)
		owner := Member{ID: nodeB.ID, Boot: nodeB.Boot, State: state}
		effects := l.Hear(l.clock, owner.Boot, Announce{Members: []Member{owner}, Held: []Holding{{0, Epoch{8, owner.Boot}}}})
		sent := slices.ContainsFunc(effects, func(e Effect) bool {
			export, ok := e.(Export)
			return ok && export.Merge
		})
		if sent != sends || !l.Place(0).Unmerged {
			t.Errorf("with an owner in the state %v, the stash was sent: %t, and the partition is %+v", state, sent, l.Place(0))
		}
	}
}
