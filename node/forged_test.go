package node

import (
	"errors"
	"testing"

	"github.com/tokenring/tokenring/bucket"
)

// A lease that names a rate or a quota refunds nothing, with any id and at any owner.
func TestForgedLeaseRefundsNothing(t *testing.T) {
	n, _ := pair(t, Config{})
	for name, check := range map[string]Check{
		"api": {Limit: "api"}, "daily": {Limit: "daily"}, inlineName(daily(t, 5)): {Inline: true, Rule: daily(t, 5)},
	} {
		for _, owner := range []string{"self", "other"} {
			check.Key, check.Cost = keyOf(t, n, name, owner), 3
			want := n.one(t.Context(), check).Remaining
			check.Cost = 0
			for _, id := range []bucket.LeaseID{{}, {1}} {
				err := n.Release(t.Context(), lease{id, []bucketID{{name, check.Key}}}.String())
				if got := n.one(t.Context(), check).Remaining; !errors.Is(err, ErrNoLease) || got != want {
					t.Errorf("%s at %s, id %x: %v and %d remaining, want ErrNoLease and %d", name, owner, id, err, got, want)
				}
			}
		}
	}
}
