package usage

import (
	"errors"
	"maps"
	"testing"
	"testing/synctest"
)

func TestAboveJoinsPagesAndKeepsItsCursor(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newTestCluster(t, "limits: [{name: api, quota: 2000/month}]", 10_000)
		c.pageBytes = MaxPageBytes
		used := c.fill("api", 3000)
		full := c.export(Query{Limit: "api"}, func() {})
		for _, percent := range []int{0, 50, 149, 500} {
			want := maps.Clone(used)
			maps.DeleteFunc(want, func(_ string, n int64) bool { return n < 20*int64(percent) })
			r := c.export(Query{Limit: "api", Above: &percent}, func() {})
			r.expect(t, want)
			if percent > 100 && (r.pages != 1 || full.pages == 1) {
				t.Errorf("%d keys take %d pages, and all keys %d", len(want), r.pages, full.pages)
			}
		}

		first, _ := c.lister(1).Page(t.Context(), Query{Limit: "api", Above: new(0)})
		for _, above := range []*int{nil, new(80)} {
			if _, err := c.lister(1).Page(t.Context(), Query{Limit: "api", Above: above, Cursor: first.Next}); !errors.Is(err, errCursor) {
				t.Errorf("the cursor of another percentage gives %v", err)
			}
		}
		for _, percent := range []int{-1, 501} {
			if _, err := c.lister(1).Page(t.Context(), Query{Limit: "api", Above: &percent}); !errors.Is(err, errAbove) {
				t.Errorf("%d %% gives %v", percent, err)
			}
		}

		c.faults[2] = ErrTooOld
		if r := c.export(Query{Limit: "api", Above: new(500)}, func() {}); len(r.gaps) != 1 {
			t.Errorf("without one owner, the gaps are %v", r.gaps)
		}
	})
}
