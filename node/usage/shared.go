package usage

import (
	"context"
	"slices"

	"github.com/tokenring/tokenring/bucket"
)

// scanRows is how many rows a page asks a shared store for.
const scanRows = MaxPageBytes / rowBytes

// A Scanner is a store that all nodes share.
type Scanner interface {
	// Usage returns the next rows after a cursor; most is their approximate number. The cursor is "" at the start and
	// after the end.
	Usage(ctx context.Context, q bucket.UsageQuery, cursor string, most int) (rows []bucket.KeyUsage, next string, err error)
}

type shared struct{ store Scanner }

// NewShared returns a Source that reads buckets in Redis.
func NewShared(store Scanner) Source { return shared{store} }

func (s shared) read(ctx context.Context, f Filter, c *cursor) (p Page, more bool, err error) {
	if c.Partition != 0 || c.After != nil {
		return p, false, errCursor
	}
	scanning, cancel := context.WithTimeout(ctx, patience)
	defer cancel()
	rows, next, err := s.store.Usage(scanning, f.UsageQuery, c.Scan, scanRows)
	if err != nil {
		p.Gaps = []Gap{{Reason: Unreachable, Message: "Redis could not be read in full: " + err.Error()}}
	}
	if slices.ContainsFunc(rows, f.hides) {
		p.Gaps = append(p.Gaps, hidden())
	}
	p.Caveat = "in Redis mode, a report cannot detect keys that Redis has evicted or lost. " +
		"It also misses unwritten usage on a node that runs an earlier release, or that reaches neither Redis nor another node"
	more = next != "" && (err == nil || next != c.Scan)
	p.Rows, c.Scan = slices.DeleteFunc(rows, f.hides), next
	return p, more, ctx.Err()
}
