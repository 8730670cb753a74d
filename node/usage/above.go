package usage

import (
	"context"
	"fmt"
	"time"

	"github.com/tokenring/tokenring/bucket"
	"github.com/tokenring/tokenring/node/internal/thresholds"
	"github.com/tokenring/tokenring/node/limits"
)

// This file selects the keys that are near their quota. The node that serves the page filters them, not the owners. So
// the filter also works with Redis and older owners, and uses a key's current quota even if a grant or an expired
// override has changed it since the key's last check.

// mostAbove is the highest percentage for Query.Above. A limit's notify_at has the same maximum.
const mostAbove = 500

var errAbove = fmt.Errorf("above: expected a whole percentage from 0 to %d, such as 80", mostAbove)

// scanTime is the least time per row when filtering by Query.Above. It is below rowTime, since most rows are not sent.
const scanTime = rowTime / 2

// readAbove returns the keys that have used at least percent of their quota. It reads several pages of the source, so
// that few results are empty.
func (l *Lister) readAbove(ctx context.Context, set *limits.Set, f Filter, percent int, c *cursor) (all Page, more bool, err error) {
	begin, left := time.Now(), MaxPageBytes/2
	for {
		var p Page
		p, more, err = l.readPaced(ctx, set, f, scanTime, c)
		if err != nil {
			return Page{}, false, err
		}
		for i := range p.Rows {
			row := &p.Rows[i]
			if f.Previous {
				row.QuotaNow = row.Quota
			} else {
				applyPresentRule(set, f.Name, row)
			}
			if row.QuotaNow > 0 && thresholds.Reaches(row.Used, row.QuotaNow, percent) {
				all.Rows = append(all.Rows, *row)
				left -= rowBytes + len(row.Key)
			}
		}
		for _, g := range p.Gaps {
			all.Gaps = AddGap(all.Gaps, g)
		}
		all.Caveat, all.Progress = p.Caveat, p.Progress
		if !more || left <= 0 || time.Since(begin) >= fillTime {
			return all, more, nil
		}
		if err := l.awaitTurn(ctx, c); err != nil {
			return Page{}, false, err
		}
	}
}

// applyPresentRule gives a row the plan and the quota that the next check of its key would get. QuotaNow is 0 if the key is
// unlimited or blocked.
func applyPresentRule(set *limits.Set, name string, row *bucket.KeyUsage) {
	rule, choice := set.Resolve(name, row.Key).Choose(row.Named, 0)
	var t bucket.Take
	rule.Apply(&t, choice)
	row.Plan, row.QuotaNow = choice.Plan, 0
	if !rule.Unlimited && t.Limit.IsQuota() && rule.Limit.Burst() > 0 {
		row.QuotaNow = t.Limit.QuotaIn(row, t.Tier.Grant)
	}
}
