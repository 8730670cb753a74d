package gaps

import (
	"testing"

	"github.com/tokenring/tokenring/node/usage"
)

func (n *trio) expectPrevious(r *Register, limit string, ended int64, want string) {
	n.t.Helper()
	if got := describe(r.Gaps(Query{Scope: usage.Scope{Limit: limit, Ended: ended * second}})); got != want {
		n.t.Errorf("%s has the gaps %q for the period until %d, expected %q", r.self.ID, got, ended, want)
	}
}

func TestFactsSpreadAndStayBounded(t *testing.T) {
	n := newTrio(t)
	for hour := range int64(100) {
		n.beat(float64(101+hour*3600), n.a, n.b, n.c)
		n.b.Omit(refusals(hour*3600, hour*3600+1))
	}
	n.b.Discard("plan", 50*second)
	n.beat(101+100*3600, n.a, n.b, n.c)
	if got := n.a.Gaps(reportOf(n.a, "api")); len(got) != maxOmissions || got[0].From != 0 || got[0].To != (68*3600+1)*second {
		t.Errorf("the omissions are %v", got)
	}
	for ended, gaps := range map[int64]string{0: "", 50: "not_kept 0-50", 60: ""} {
		n.expectPrevious(n.a, "plan", ended, gaps)
	}
}

func TestAGapDoesNotMarkALaterQuota(t *testing.T) {
	n := newTrio(t)
	n.a.AddQuota("old")
	n.beat(110, n.a, n.b, n.c)
	n.crash(bootB, bootC)
	n.beat(150, n.a)
	n.a.AddQuota("new")
	const lost = "b lost 100-111, c lost 100-111"
	n.expect(n.a, "old", lost)
	n.expect(n.a, "new", "")

	n.restart(Disk{}, n.a)
	n.b.AddQuota("old")
	n.b.AddQuota("new")
	n.beat(203, n.b, n.a)
	for _, r := range []*Register{n.a, n.b} {
		n.expect(r, "old", lost)
		n.expect(r, "new", "")
	}

	n.b.Inherit()
	n.beat(204, n.b, n.a)
	n.expect(n.a, "new", "b lost 0-111, c lost 0-111")
}

func TestASilentNodeMarksALaterQuota(t *testing.T) {
	n := newTrio(t)
	n.cut(bootB)
	n.beat(150, n.a, n.c)
	n.a.AddQuota("new")
	id := n.expect(n.a, "new", "b silent 150-0")[0].ID
	if other := n.expect(n.a, "api", "b silent 98-0")[0].ID; other != id {
		t.Errorf("the gap has the ids %s and %s", id, other)
	}
}

func TestFactsFromTheFutureDoNotSpread(t *testing.T) {
	n := newTrio(t)
	n.ahead[bootB] = 10000 * second
	n.b.AddQuota("api")
	n.b.Discard("api", 9000*second)
	n.b.Omit(refusals(9990, 10000))
	n.beat(101, n.a, n.b, n.c)
	n.send(n.b, Status{Stopped: true}, n.a, n.c)
	n.beat(20000, n.a, n.c)
	n.expectPrevious(n.a, "api", 9000, "")
}

func TestARegisterWithFutureDatesRecovers(t *testing.T) {
	n := newTrio(t)
	n.ahead[n.boots+1] = 10000 * second
	wrong := n.start("d")
	wrong.AddQuota("api")
	wrong.Discard("api", 9000*second)
	wrong.Omit(refusals(9990, 10000))
	wrong.raiseHorizon(9000 * second)
	n.send(wrong, Status{Partitions: 1, Exposed: true, Stopped: true})
	n.at(5000)
	right := n.restartAlone(wrong)
	const gaps = "full 4999-5001, not_kept 0-5001"
	n.expect(right, "api", gaps)

	// The losses do not follow the present, and new runs are on record again.
	n.at(6000)
	newcomer := n.start("e")
	n.beat(6000, right, newcomer)
	n.expectPrevious(newcomer, "api", 6000, gaps)
	right.Disconnected(newcomer.self.Boot)
	n.expect(right, "api", "d isolated 5998-0, e silent 5998-0, "+gaps)
}
