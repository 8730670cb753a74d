package redisstore

import (
	"cmp"
	"context"
	"fmt"
	"slices"
	"time"

	"github.com/tokenring/tokenring/bucket"
)

// prolongBatch is how many buckets Prolong rewrites in one pipeline, for which checks may have to wait.
const prolongBatch = 64

// Prolong applies a quota's current billing settings to its stored buckets, if that extends their expiry. A bucket
// adopts an edit with its next take, so without this call an idle one expires as its old limit says. Current sets the
// present limit in a take that has a name and a key, as for [bucket.Store.FollowEdits].
//
// It scans all keys, and returns how many buckets it has rewritten. It goes on after an error, and returns the first. Several
// nodes may call it at once.
func (s *Store) Prolong(ctx context.Context, name string, billing bucket.Billing, current func(*bucket.Take)) (rewritten int, first error) {
	outdated := func(b storedQuota, _ time.Time) (row bucket.KeyUsage) {
		if billing.Keep > b.billing.Keep || billing.AnchorDay != 0 && b.billing.AnchorDay == 0 {
			row.Used = max(b.last.Used, b.previous.Used)
		}
		return row
	}
	return s.rewriteAll(ctx, name, quotas(outdated), func(t *bucket.Take) bool {
		current(t)
		return t.Limit.Billing() != bucket.Billing{} // skip a key whose override is not a quota with billing
	})
}

// ProlongWindow extends the expiry of the stored buckets of a limit whose window has become longer, as Prolong does for quotas.
func (s *Store) ProlongWindow(ctx context.Context, name string, current func(*bucket.Take)) (rewritten int, first error) {
	isWindow := func(t *bucket.Take) bool {
		current(t)
		return t.Limit.IsWindow()
	}
	shorter := func(key string, values []any, _ time.Time) (row bucket.KeyUsage) {
		t := bucket.Take{Name: name, Key: key}
		if length := numbers(values[0])[0]; length > 0 && isWindow(&t) && length < ceilMicros(t.Limit.FillTime()) {
			row.Used = 1
		}
		return row
	}
	return s.rewriteAll(ctx, name, selection{"window", []string{"length"}, shorter}, isWindow)
}

// rewriteAll rewrites the selected buckets of a limit, unless current returns false for them.
func (s *Store) rewriteAll(ctx context.Context, name string, outdated selection, current func(*bucket.Take) bool) (rewritten int, first error) {
	for cursor, more := "", true; more && ctx.Err() == nil; more = cursor != "" {
		rows, next, err := s.list(ctx, bucket.UsageQuery{Name: name}, cursor, 16*prolongBatch, outdated)
		first, cursor = cmp.Or(first, err), next
		for batch := range slices.Chunk(rows, prolongBatch) {
			n, err := s.rewrite(ctx, name, batch, current)
			rewritten, first = rewritten+n, cmp.Or(first, err)
		}
	}
	first = cmp.Or(first, ctx.Err())
	if first != nil {
		return rewritten, fmt.Errorf("prolong the buckets of %q: %w", name, first)
	}
	return rewritten, nil
}

// rewrite applies the current limit to buckets, by charging each 0 tokens.
func (s *Store) rewrite(ctx context.Context, name string, rows []bucket.KeyUsage, current func(*bucket.Take) bool) (rewritten int, first error) {
	takes := make([]bucket.Take, 0, len(rows))
	for _, row := range rows {
		t := bucket.Take{Name: name, Key: row.Key, Charge: true}
		if current(&t) {
			takes = append(takes, t)
		}
	}
	outs := make([]bucket.Outcome, len(takes))
	s.Take(ctx, takes, outs)
	for _, o := range outs {
		first = cmp.Or(first, o.Err)
		if o.Err == nil {
			rewritten++
		}
	}
	return rewritten, first
}
