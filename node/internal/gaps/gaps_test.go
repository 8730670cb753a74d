package gaps

import (
	"fmt"
	"testing"
	"time"

	"github.com/tokenring/tokenring/bucket"
	"github.com/tokenring/tokenring/node/internal/dedup"
	"github.com/tokenring/tokenring/node/usage"
)

func TestGapsOfRuns(t *testing.T) {
	expectStories(t, map[string]story{
		"no failure":         {func(*trio) {}, ""},
		"a crash":            {func(n *trio) { n.crash(bootB) }, "b crash 98-101"},
		"silence":            {func(n *trio) { n.cut(bootB) }, "b silent 98-0"},
		"an idle stream":     {func(n *trio) { n.beat(103, n.a, n.c) }, "b silent 98-0"},
		"a healed partition": {func(n *trio) { n.cut(bootB, bootC); n.beat(200, n.a, n.b, n.c) }, ""},
		"isolation":          {func(n *trio) { n.cut(bootB, bootC) }, "a isolated 0-0, b lost 0-0, c lost 0-0"},
		"isolation in a pair": {func(n *trio) {
			n.a, n.b = n.start("a"), n.start("b")
			n.beat(110, n.a, n.b)
			n.cut(n.b.self.Boot)
		}, "a isolated 108-0, b silent 108-0"},
		"half of the nodes are out of reach": {func(n *trio) {
			d := n.start("d")
			n.beat(110, n.a, n.b, n.c, d)
			n.beat(111, n.a, n.b, n.c, d)
			n.beat(120, n.a, n.b)
		}, "a isolated 0-0, c lost 0-0, d lost 0-0"},
		"a missing replica": {func(n *trio) { n.crash(bootB); n.a.Expose(bootB) }, "b lost 0-101"},
		"two crashes":       {func(n *trio) { n.crash(bootB, bootC) }, "b lost 0-101, c lost 0-101"},
		"one crash after another": {func(n *trio) {
			n.crash(bootB)
			n.at(110)
			n.c.TakeOver(n.c.uptime())
			n.beat(110, n.a, n.c)
			n.crash(bootC)
		}, "b crash 98-101, c crash 108-111"},
		"a second crash before the takeover is saved": {func(n *trio) {
			n.c.TakeOver(n.c.uptime())
			n.crash(bootB)
			n.beat(110, n.a, n.c)
			n.crash(bootC)
		}, "b lost 0-101, c crash 108-111"},
		"a return after compaction": {func(n *trio) {
			n.cut(bootB)
			n.at(5000)
			n.send(n.a, Status{}, n.c)
			n.c.Compacted(n.now)
			n.beat(5000, n.a, n.c)
			n.beat(6000, n.a, n.b, n.c)
		}, "lost 98-6000"},
	})
}

// A firewall can refuse connections to a node that goes on deciding.
func TestACrashCountsOnlyIfItIsWitnessed(t *testing.T) {
	const silent = "b silent 98-0"
	expectStories(t, map[string]story{
		"a refusal without a close": {func(n *trio) { n.at(100.5); n.cut(bootB); n.a.Refused(bootB) }, silent},
		"a close without a refusal": {func(n *trio) { n.at(100.5); n.cut(bootB); n.a.Closed(bootB) }, silent},
		"a refusal that overtakes the close": {func(n *trio) {
			n.at(100.5)
			n.cut(bootB)
			n.a.Refused(bootB)
			n.a.Closed(bootB)
		}, "b crash 98-101"},
		"a refusal long after the close": {func(n *trio) {
			n.at(100.5)
			n.cut(bootB)
			n.a.Closed(bootB)
			n.beat(104, n.a, n.c)
			n.a.Refused(bootB)
		}, silent},
		"a status between the close and the refusal": {func(n *trio) {
			n.a.Closed(bootB)
			n.beat(101, n.a, n.b, n.c)
			n.cut(bootB)
			n.a.Refused(bootB)
		}, "b silent 99-0"},
		"a crash after a partition":   {func(n *trio) { n.cut(bootB); n.beat(150, n.a, n.c); n.crash(bootB) }, silent},
		"a crash after a short stall": {func(n *trio) { n.beat(101, n.a, n.c); n.crash(bootB) }, "b crash 98-102"},
		"a crash after a long stall":  {func(n *trio) { n.beat(102, n.a, n.c); n.crash(bootB) }, silent},
		"a close, a greeting and a refusal": {func(n *trio) {
			n.at(100.5)
			n.cut(bootB)
			n.a.Closed(bootB)
			n.a.Greeted(bootB)
			n.a.Refused(bootB)
		}, silent},
		"a node that seemed to crash goes on": {func(n *trio) {
			n.crash(bootB)
			n.beat(110, n.b, n.c)
			n.cut(bootB)
			n.beat(110, n.c, n.a)
		}, "b silent 108-0"},
		"a node that did not see the crash": {func(n *trio) {
			n.crash(bootB)
			n.beat(101, n.a, n.c)
			n.a = n.c
		}, "b crash 98-101"},
	})
}

func TestGapsAfterARestart(t *testing.T) {
	damaged := Disk{Damaged: true}
	backup := func(n *trio) Disk { return Disk{Notes: [][]byte{n.disk}, Outdated: true} }
	expectStories(t, map[string]story{
		"one disk returns":     {func(n *trio) { n.crash(bootB, bootC); n.restart(notes(n.disk), n.a) }, "b crash 98-101, c lost 0-101"},
		"an empty disk":        {func(n *trio) { n.crash(bootB, bootC); n.restart(Disk{}, n.a) }, "b lost 0-101, c lost 0-101"},
		"silence and its disk": {func(n *trio) { n.cut(bootB); n.restart(notes(n.disk), n.a, n.c) }, "b crash 98-200"},
		"silence and no disk":  {func(n *trio) { n.cut(bootB); n.restart(Disk{}, n.a, n.c) }, "b lost 98-200"},
		"silence and a backup": {func(n *trio) { n.cut(bootB); n.restart(backup(n), n.a, n.c) }, "b lost 98-200"},
		"damage with replicas": {func(n *trio) { n.crash(bootB); n.restart(damaged, n.a, n.c) }, "b crash 98-101"},
		"damage alone":         {func(n *trio) { n.restart(damaged); n.a = n.b }, "b lost 0-200"},
		"an unreadable note":   {func(n *trio) { n.restart(notes([]byte("{"))); n.a = n.b }, "b lost 0-200"},
		"an old backup": {func(n *trio) {
			n.beat(150, n.a, n.b, n.c)
			n.crash(bootB, bootC)
			n.restart(backup(n), n.a)
		}, "b lost 0-151, c lost 0-151"},
		"a disk that hung, without replicas": {func(n *trio) {
			n.beat(150, n.a, n.b, n.c)
			n.crash(bootB, bootC)
			n.restart(notes(n.disk), n.a)
		}, "b lost 0-151, c lost 0-151"},
		"a disk that hung, with replicas": {func(n *trio) {
			n.beat(150, n.a, n.b, n.c)
			n.crash(bootB)
			n.restart(notes(n.disk), n.a, n.c)
		}, "b crash 148-151"},
		"a disk that hung, and silence": {func(n *trio) {
			n.beat(150, n.a, n.b, n.c)
			n.cut(bootB)
			n.restart(notes(n.disk), n.a, n.c)
		}, "b lost 148-200"},
	})
}

func TestGapsOfASingleNode(t *testing.T) {
	for name, c := range map[string]struct {
		last     Status
		outdated bool
		gaps     string
	}{
		"a crash":               {Status{}, false, "b crash 148-200"},
		"a crash with debts":    {Status{Owed: 149 * second}, false, "b crash 147-200"},
		"a stop":                {Status{Stopped: true}, false, ""},
		"a backup":              {Status{}, true, "b lost 148-200"},
		"a backup after a stop": {Status{Stopped: true}, true, "b lost 148-200"},
	} {
		t.Run(name, func(t *testing.T) {
			n := newTrio(t)
			n.b = n.start("b")
			first := saved(n.b)
			n.at(150)
			c.last.Partitions, c.last.Exposed = 1, true
			n.send(n.b, c.last)
			n.restart(Disk{Notes: [][]byte{first, saved(n.b)}, Outdated: c.outdated})
			n.expect(n.b, "api", c.gaps)
			n.send(n.b, Status{Partitions: 1, Exposed: true, Stopped: true})
			n.expect(n.restartAlone(n.b), "api", c.gaps)
		})
	}
}

func TestACopyFromBeforeTheFirstCheckLeavesAGap(t *testing.T) {
	n := newTrio(t)
	n.b = n.start("b")
	n.at(150)
	n.send(n.b, Status{Partitions: 1, Stopped: true})
	n.restart(Disk{Notes: [][]byte{saved(n.b)}, Outdated: true})
	n.expect(n.b, "api", "b lost 148-200")
}

func TestGapsOfGracefulStops(t *testing.T) {
	stop := func(n *trio, s Status, nodes ...*Register) {
		s.Stopped = true
		for _, r := range nodes {
			n.send(r, s, n.a, n.b, n.c)
		}
		for _, r := range nodes {
			n.cut(r.self.Boot)
		}
	}
	stranded := Status{Partitions: 1, Exposed: true}
	expectStories(t, map[string]story{
		"a handover":               {func(n *trio) { stop(n, Status{}, n.b) }, ""},
		"two handovers at once":    {func(n *trio) { stop(n, Status{}, n.b, n.c) }, ""},
		"an unfinished handover":   {func(n *trio) { stop(n, Status{Partitions: 1}, n.b) }, "b crash 98-100.5"},
		"stranded usage":           {func(n *trio) { stop(n, stranded, n.b) }, "b lost 0-100.5"},
		"stranded usage returns":   {func(n *trio) { stop(n, stranded, n.b); n.restart(notes(saved(n.b)), n.a, n.c) }, ""},
		"overdue debts":            {func(n *trio) { stop(n, Status{Owed: 90 * second, Overdue: true}, n.b) }, "b lost 88-100.5"},
		"a crash, then a handover": {func(n *trio) { n.crash(bootB); stop(n, Status{}, n.c) }, "b crash 98-101"},
		"a full cluster restart": {func(n *trio) {
			stop(n, Status{Partitions: 1}, n.a, n.b, n.c)
			n.a, n.b, n.c = n.restartAlone(n.a), n.restartAlone(n.b), n.restartAlone(n.c)
			n.beat(110, n.a, n.b, n.c)
		}, ""},
		"a move to new machines": {func(n *trio) {
			old := []*Register{n.a, n.b, n.c}
			n.a, n.b, n.c = n.start("d"), n.start("e"), n.start("f")
			n.beat(101, append(old, n.a, n.b, n.c)...)
			stop(n, Status{}, old...)
			n.beat(200, n.a, n.b, n.c)
		}, ""},
	})
}

// A crash accounts only for the debts of its last two seconds. Without a witness, the last status may be 1.25 s older than the crash.
func TestGapsOfUndeliveredDebts(t *testing.T) {
	// owe lets b say that it has a debt of this age, and returns what it would then save.
	owe := func(n *trio, age time.Duration, to ...*Register) Disk {
		n.send(n.b, Status{Partitions: 1, Pending: true, Owed: n.now - int64(age), DebtAge: int64(age)}, to...)
		return notes(saved(n.b))
	}
	losePower := func(n *trio, d Disk) {
		n.cut(bootB)
		n.restart(d, n.a, n.c)
	}
	// crashAfter lets b send one more status, which it does not save.
	crashAfter := func(n *trio, last Status, d Disk) {
		n.at(100.9)
		n.send(n.b, last, n.a, n.c)
		n.crash(bootB)
		n.restart(d, n.a, n.c)
	}
	const young, old = 500 * time.Millisecond, 1400 * time.Millisecond
	stashed, delivered := Status{Partitions: 1, Pending: true, Exposed: true}, Status{Partitions: 1}
	expectStories(t, map[string]story{
		"old, with a witness":        {func(n *trio) { owe(n, old, n.a, n.c); n.crash(bootB) }, "b crash 96.6-101"},
		"young, without a witness":   {func(n *trio) { losePower(n, owe(n, young)) }, "b crash 97.5-200"},
		"old, without a witness":     {func(n *trio) { losePower(n, owe(n, old)) }, "b lost 96.6-200"},
		"young, in an unsaved stash": {func(n *trio) { crashAfter(n, stashed, owe(n, young)) }, "b crash 97.5-101.9"},
		"old, in an unsaved stash":   {func(n *trio) { crashAfter(n, stashed, owe(n, old)) }, "b lost 96.6-101.9"},
		"old, and delivered in time": {func(n *trio) { crashAfter(n, delivered, owe(n, old)) }, "b crash 96.6-101.9"},
		"old, and passed on by 72a1f5d first": {func(n *trio) {
			n.at(100.2)
			disk := owe(n, old)
			n.a.mergeRun(n.a.runs[bootB], &run{ID: "b", Status: Status{Seen: n.now, Owed: n.b.self.Owed}})
			losePower(n, disk)
		}, "b lost 96.8-200"},
	})
}

func TestGapsOfOperationsInDoubt(t *testing.T) {
	// doubt lets c say that it has had no response from b since a second.
	doubt := func(n *trio, from int64, stopped bool) {
		s := Status{Owed: from * second, Doubts: []Doubt{n.c.DoubtOf(bootB, from*second)}, Stopped: stopped}
		n.send(n.c, s, n.a)
	}
	abandon := func(n *trio, limit string, from int64) {
		n.a.Abandon(bucket.Omission{Name: limit, From: from * second, To: 100 * second, InDoubt: true, Receiver: bootB})
	}
	expectStories(t, map[string]story{
		"behind a bad link":       {func(n *trio) { doubt(n, 90, false) }, "c pending 88-0"},
		"confirmed in the end":    {func(n *trio) { doubt(n, 90, false); n.beat(101, n.a, n.b, n.c) }, ""},
		"in flight at a crash":    {func(n *trio) { n.crash(bootB); doubt(n, 99, false) }, "b crash 97-100.5, b crash 98-101"},
		"long before a crash":     {func(n *trio) { n.crash(bootB); doubt(n, 90, false) }, "b crash 98-101, c pending 88-0"},
		"their sender stops":      {func(n *trio) { doubt(n, 99, true) }, "c lost 97-100.5"},
		"their sender crashes":    {func(n *trio) { doubt(n, 99, false); n.crash(bootC) }, "c crash 97-101"},
		"it crashes much later":   {func(n *trio) { doubt(n, 90, false); n.crash(bootC) }, "c lost 88-101"},
		"abandoned":               {func(n *trio) { abandon(n, "api", 99) }, "b lost 97-100.5"},
		"abandoned twice":         {func(n *trio) { abandon(n, "api", 99); abandon(n, "api", 90) }, "b lost 88-100.5"},
		"of another limit":        {func(n *trio) { abandon(n, "other", 99) }, ""},
		"abandoned after a crash": {func(n *trio) { n.crash(bootB); abandon(n, "api", 99) }, "b crash 97-100.5, b crash 98-101"},
		"abandoned, and the receiver returns": {func(n *trio) {
			n.crash(bootB)
			abandon(n, "api", 99)
			n.beat(110, n.a, n.b, n.c)
			n.a = n.c
		}, "b lost 97-100.5"},
	})
}

func TestOperationsAreRepeatedWhileTheirReceiverMayReturn(t *testing.T) {
	n := newTrio(t)
	expect := func(what string, boot uint64, isMember bool, want time.Duration) {
		t.Helper()
		if got := n.a.DoubtFor(boot, isMember); got != want {
			t.Errorf("operations for %s are repeated for %v, expected %v", what, got, want)
		}
	}
	expect("a member without a record", 99, true, dedup.DoubtFor)
	expect("a former member without a record", 99, false, 0)
	n.cut(bootB)
	expect("a silent node", bootB, false, dedup.BilledDoubtFor)
	n.accept(n.a, n.expect(n.a, "api", "b silent 98-0")[0].ID)
	expect("a node whose silence is accepted", bootB, false, 0)
	n.crash(bootC)
	expect("a node that seems to have crashed", bootC, true, dedup.DoubtFor)
	n.c = n.start("c")
	n.beat(110, n.a, n.c)
	n.beat(111, n.a, n.c)
	expect("a node that has restarted", bootC, true, 0)
}

func TestADelayedStatusDoesNotMisdateDoubts(t *testing.T) {
	n := newTrio(t)
	n.b.Update(Status{Partitions: 1})
	status, _ := n.b.Encode(0)
	n.at(104) // a has stalled
	if err := n.a.Receive(status); err != nil {
		t.Fatal(err)
	}
	if d := n.a.DoubtOf(bootB, n.now); (time.Duration(d.From - n.now)).Abs() > time.Microsecond {
		t.Errorf("a doubt of second 104 is dated %v, although the clocks agree", time.Duration(d.From))
	}
}

func TestASilentRunStaysMisdatedWhenItsDateHasCome(t *testing.T) {
	n := newTrio(t)
	n.ahead[bootB] = 7200 * second
	n.beat(101, n.a, n.b, n.c)
	n.cut(bootB)
	n.beat(110, n.a, n.c)
	n.beat(111, n.a, n.c)
	n.expect(n.a, "api", "b silent 0-0")
	n.beat(8000, n.a, n.c)
	n.expect(n.a, "api", "b silent 0-0")
}

// A node with an empty disk cannot tell whether it is a cluster by itself, or is cut off from one.
func TestANodeWithoutPeersWaitsBeforeCompaction(t *testing.T) {
	n := newTrio(t)
	alone := n.start("d")
	for at, want := range []bool{false, true} {
		n.beat(110+3600*float64(at), alone)
		if settled, _ := alone.Settled(); settled != want {
			t.Errorf("after %d hours: settled is %t, want %t", at, settled, want)
		}
	}
	alone.Compacted(n.now)
	n.beat(3800, n.a, n.b, n.c, alone)
	n.beat(3801, n.a, n.b, n.c, alone)
	n.expect(n.a, "api", "lost 1-3800")
}

func TestANodeStopsOnceNoOtherIsInDoubt(t *testing.T) {
	n := newTrio(t)
	n.at(100.1)
	since := n.a.uptime()
	expect := func(when string, alone, together bool) {
		t.Helper()
		if n.a.MayStop(since, false) != alone || n.a.MayStop(since, true) != together {
			t.Errorf("%s: expected MayStop to be %t alone, and %t with all others", when, alone, together)
		}
	}
	expect("without news", false, false)
	n.beat(100.2, n.a, n.b, n.c)
	expect("with news", true, false)
	n.send(n.c, Status{Stopped: true}, n.a)
	n.send(n.b, Status{Stopped: true, Doubts: []Doubt{n.b.DoubtOf(bootA, n.now)}}, n.a)
	expect("while b is in doubt", false, false)
	if !n.b.LeavesDoubts() || n.c.LeavesDoubts() {
		t.Error("expected that only b leaves doubts")
	}
	n.send(n.b, Status{Stopped: true}, n.a)
	expect("after all have stopped", true, true)
}

func TestAReportWaitsForWhatMayClearUp(t *testing.T) {
	n := newTrio(t)
	n.at(100.1)
	q := reportOf(n.a, "api")
	expect := func(when string, current bool, withoutWaiting string) {
		t.Helper()
		if got := n.a.Current(q); got != current {
			t.Errorf("%s: Current is %t", when, got)
		}
		if got := describe(n.a.Gaps(Query{})); got != withoutWaiting {
			t.Errorf("%s: the gaps are %q, expected %q", when, got, withoutWaiting)
		}
	}
	expect("without news", false, "")
	n.beat(100.2, n.a, n.b, n.c)
	expect("with news", true, "")
	n.send(n.b, Status{Pending: true}, n.a)
	expect("while usage is on its way", false, "")
	n.beat(105, n.a, n.c)
	n.send(n.b, Status{Pending: true}, n.a)
	expect("when that takes long", false, "b pending 0-0")
	n.beat(106, n.a, n.b, n.c)
	n.cut(bootB)
	expect("just after a stream has ended", false, "")
	n.beat(109, n.a, n.c)
	expect("after some silence", true, "b silent 104-0")
}

func TestPrunedRunsKeepTheirGaps(t *testing.T) {
	n := newTrio(t)
	n.crash(bootB, bootC)
	for i := range maxRuns {
		n.at(float64(200 + i))
		n.send(n.start(fmt.Sprint(i)), Status{Stopped: true}, n.a)
		n.a.Update(Status{})
	}
	n.expect(n.a, "api", "lost 0-101")
	if len(n.a.runs) > maxRuns {
		t.Errorf("the register has %d runs", len(n.a.runs))
	}
}

func TestOnlyANewIDReplacesANodeThatRefusesConnections(t *testing.T) {
	for id, want := range map[string]bool{"c": false, "d": true} {
		n := newTrio(t)
		n.crash(bootB)
		n.beat(105, n.a, n.c)
		n.at(106)
		n.send(n.c, Status{Stopped: true}, n.a)
		n.at(107)
		newcomer := n.start(id)
		n.beat(108, n.a, newcomer)
		n.beat(109, n.a, newcomer)
		if settled, _ := n.a.Settled(); settled != want {
			t.Errorf("after the start of %s: settled is %t, want %t", id, settled, want)
		}
	}
}

func TestARunWithAWrongClock(t *testing.T) {
	const day = 86400 * second
	expectStories(t, map[string]story{
		"it stays live": {func(n *trio) { n.ahead[bootB] = day; n.beat(101, n.a, n.b, n.c) }, ""},
		"its statuses count after a correction": {func(n *trio) {
			n.ahead[bootB] = day
			n.beat(101, n.a, n.b, n.c)
			n.ahead[bootB] = 0
			n.beat(102, n.a, n.b, n.c)
			n.crash(bootB)
		}, "b crash 100-103"},
		"its silence may have begun at any time": {func(n *trio) {
			n.ahead[bootB] = day
			n.beat(101, n.a, n.b, n.c)
			n.cut(bootB)
		}, "b silent 0-0"},
		"its gap ends with the next run": {func(n *trio) {
			n.ahead[bootB] = day
			n.beat(101, n.a, n.b, n.c)
			n.cut(bootB)
			n.restart(Disk{}, n.a, n.c)
		}, "b lost 0-200"},
		"once its date has come, either clock may have been wrong": {func(n *trio) {
			n.ahead[bootB] = day
			n.beat(101, n.a, n.b, n.c)
			n.cut(bootB)
			n.restart(Disk{}, n.a, n.c)
			n.beat(2*86400, n.a, n.b, n.c)
		}, "b lost 0-86501"},
		"the next run is behind": {func(n *trio) {
			n.cut(bootB)
			n.ahead[n.boots+1] = -190 * second
			n.restart(Disk{}, n.a, n.c)
			n.ahead[n.boots] = 0
			n.beat(203, n.a, n.b, n.c)
		}, "b lost 98-200"},
		"it does not make others pending": {func(n *trio) { n.ahead[bootA] = day; n.beat(101, n.a, n.b, n.c) }, ""},
	})
}

func TestLostIsTrueUntilAGapIsRepairedOrAccepted(t *testing.T) {
	n := newTrio(t)
	n.crash(bootB, bootC)
	if !n.a.Lost(bootB) || !n.a.Lost(bootC) || !n.a.Lost(99) {
		t.Fatal("expected that both runs are lost, and so is one without a record")
	}
	n.restart(notes(n.disk), n.a)
	for _, g := range n.a.Gaps(Query{}) {
		if g.Reason == usage.Lost {
			n.accept(n.a, g.ID)
		}
	}
	if n.a.Lost(bootB) || n.a.Lost(bootC) {
		t.Error("a run is still lost")
	}
}
