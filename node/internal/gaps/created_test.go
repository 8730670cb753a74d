package gaps

import (
	"testing"
	"time"

	"github.com/tokenring/tokenring/node/usage"
)

func TestQuotaCreatedAfterASilentNodeWasAccepted(t *testing.T) {
	begin, up := time.Date(2026, 7, 1, 12, 0, 0, 0, time.UTC), time.Duration(0)
	start := func(id string, boot uint64) *Register {
		return New(id, boot, func() int64 { return begin.Add(up).UnixNano() }, func() time.Duration { return up })
	}
	r := start("a", 1)
	r.AddQuota("old")
	status, _ := start("b", 2).Encode(0)
	if err := r.Receive(status); err != nil {
		t.Fatal(err)
	}
	up += time.Minute
	gapsOf := func(limit string) []usage.Interval { return r.Gaps(Query{Scope: usage.Scope{Limit: limit}}) }
	if _, err := r.Accept(gapsOf("old")[0].ID, "", "terminated"); err != nil {
		t.Fatal(err)
	}
	up += time.Minute
	r.Update(Status{})
	r.AddQuota("new")
	if old, fresh := gapsOf("old"), gapsOf("new"); len(old) != 1 || len(fresh) != 0 {
		t.Errorf("the old quota has the gaps %v and the new one %v, want one and none", old, fresh)
	}
}

func TestOnlyAPeriodThatExistedCanBeDiscarded(t *testing.T) {
	n := newTrio(t)
	n.a.AddQuota("api")
	for _, c := range []struct{ ended, gaps int64 }{{60, 0}, {120, 1}} {
		n.beat(float64(c.ended)+41, n.a, n.b, n.c)
		n.a.Discard("api", c.ended*second)
		if got := n.a.Gaps(Query{Scope: usage.Scope{Limit: "api", Ended: c.ended * second}}); len(got) != int(c.gaps) {
			t.Errorf("a quota from second 100 has the gaps %v in the period up to %d", got, c.ended)
		}
	}
}

func TestRecordsBeginWithTheOldestNode(t *testing.T) {
	n := newTrio(t)
	n.at(200.5)
	fresh := n.start("d")
	n.send(fresh, Status{Partitions: 1})
	if got := fresh.CountedSince(); got != 200*second {
		t.Errorf("a node without data has counted since %d", got)
	}
	n.at(300)
	later := n.start("e")
	n.send(fresh, Status{Partitions: 1}, later)
	n.send(later, Status{Partitions: 1})
	if got := later.CountedSince(); got != 200*second {
		t.Errorf("a node that has joined it has counted since %d", got)
	}
}
