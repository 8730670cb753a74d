package usage

import (
	"cmp"
	"context"
	"errors"
	"fmt"

	"github.com/tokenring/tokenring/bucket"
	"github.com/tokenring/tokenring/node"
)

// ErrLost says that a listing is complete except for keys that only a failed node has. They reappear if that node returns.
var ErrLost = errors.New("a failed node has keys that no other node has, and they reappear when that node returns")

// Keys passes the selected keys of a limit of any kind to visit, page by page, until that returns an error. A key may come twice.
// If some owners could not be read, it visits all other keys, and then returns an error.
func (l *Lister) Keys(ctx context.Context, limit string, only bucket.Selection, visit func(keys []string) error) error {
	set := l.config.Limits()
	rule := set.Resolve(limit, "")
	if rule == nil {
		return &node.UnknownLimitError{Name: limit}
	}
	f := Filter{bucket.UsageQuery{Name: limit, Only: only}, rule.Secret}
	var missed error
	for c, more := (cursor{ColocateWith: set.ColocateWith(limit)}), true; more; {
		var p Page
		var err error
		if p, more, err = l.config.Source.read(ctx, f, &c); err != nil {
			return fmt.Errorf("list the keys of %q: %w", limit, err)
		}
		for _, g := range p.Gaps {
			switch g.Reason {
			case Evicted, NotKept: // these keys no longer exist, so the listing misses nothing
			case Lost:
				missed = cmp.Or(missed, ErrLost)
			default:
				missed = errors.New(g.Message)
			}
		}
		keys := make([]string, len(p.Rows))
		for i := range p.Rows {
			keys[i] = p.Rows[i].Key
		}
		if err := visit(keys); err != nil {
			return err
		}
	}
	return missed
}
