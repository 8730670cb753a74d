package redisstore

import (
	"testing"
	"time"

	"github.com/tokenring/tokenring/bucket"
	"github.com/tokenring/tokenring/test/support/redistest"
)

func TestASwapNeedsItsPeriodAndTheFormerNotice(t *testing.T) {
	store, err := New(Config{URL: redistest.Start(t).URL(), Timeout: time.Minute})
	if err != nil {
		t.Fatal(err)
	}
	defer store.Close(t.Context())
	decades, _ := bucket.Every(40 * 8760 * time.Hour)
	limit, _ := bucket.NewQuota(10, decades)
	take := func(cost int64, swap *bucket.NoticeSwap) bucket.Outcome {
		outs := make([]bucket.Outcome, 1)
		store.Take(t.Context(), []bucket.Take{{Name: "q", Key: "k", Limit: limit, Cost: cost, Notices: true, Swap: swap}}, outs)
		return outs[0]
	}
	const large = 1<<61 + 1 // which a number in Lua does not hold
	current, earlier := take(1, nil).Period, limit.PeriodAt(time.Now().AddDate(-40, 0, 0))
	for _, c := range []struct {
		swap bucket.NoticeSwap
		want bucket.Notice
	}{
		{bucket.NoticeSwap{To: 7, Period: earlier}, bucket.Notice{Known: true}},
		{bucket.NoticeSwap{To: large, Period: current}, bucket.Notice{Value: large, Known: true, Swapped: true}},
		{bucket.NoticeSwap{From: large - 1, To: 7, Period: current}, bucket.Notice{Value: large, Known: true}},
	} {
		if o := take(0, &c.swap); o.Notice != c.want {
			t.Errorf("%+v gives %+v, expected %+v", c.swap, o, c.want)
		}
	}
}
