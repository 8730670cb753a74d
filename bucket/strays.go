package bucket

import (
	"sync"
	"sync/atomic"
	"unique"

	"github.com/tokenring/tokenring/bucket/internal/algo"
	"github.com/tokenring/tokenring/bucket/internal/calendar"
)

// strayLimiter rate-limits the tombstones for strays, which are releases of unknown leases. Any client can make those
// up, so they must not be able to fill the store.
type strayLimiter struct {
	refused atomic.Uint64 // releases of unknown leases that got no tombstone because of this limit

	mu   sync.Mutex // guards rate; it may be taken while a shard is locked
	rate algo.Cell  // a token bucket with one token for each tombstone
}

func newStrayLimiter(maxKeys int) *strayLimiter {
	most := int64(min(maxKeys/64, 1<<16))
	l, _ := algo.NewLimit(most, algo.StrayLife, most) // cannot fail for these values
	s := &strayLimiter{rate: algo.NewCell(unique.Make(algo.Rule{Limit: l}), "")}
	s.rate.Fill(calendar.Moment{})
	return s
}

// AdmitStray reports whether the release of an unknown lease may get a tombstone, and counts it if so.
func (s *strayLimiter) AdmitStray(now calendar.Moment) bool { return s.admit(1, now) }

// admit reports whether there is room for one more tombstone. A cost of 1 uses that room, and a cost of 0 only checks.
func (s *strayLimiter) admit(cost int64, now calendar.Moment) bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	var d algo.Decision
	s.rate.TakePlain(cost, false, now.Mono, &d)
	if !d.Allowed || cost+d.Remaining == 0 {
		s.refused.Add(1)
		return false
	}
	return true
}
