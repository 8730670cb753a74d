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
