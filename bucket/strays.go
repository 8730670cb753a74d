package bucket

import (
	"sync"
	"sync/atomic"
	"unique"

	"github.com/tokenring/tokenring/bucket/internal/algo"
	"github.com/tokenring/tokenring/bucket/internal/calendar"
)

// strayLimiter limits how many releases of unknown leases a store remembers, since any client can make them up.
type strayLimiter struct {
	refused atomic.Uint64 // releases that found no room

	mu   sync.Mutex // guards room; it may be taken while a shard is locked
	rate algo.Cell  // a rate
}

func newStrayLimiter(maxKeys int) *strayLimiter {
	most := int64(min(maxKeys/64, 1<<16))
	l, _ := algo.NewLimit(most, algo.StrayLife, most) // within the bounds
	s := &strayLimiter{rate: algo.NewCell(unique.Make(algo.Rule{Limit: l}), "")}
	s.rate.Fill(calendar.Moment{})
	return s
}

// AdmitStray takes the room for one release, and reports whether there was any.
func (s *strayLimiter) AdmitStray(now calendar.Moment) bool { return s.admit(1, now) }

// admit reports whether there is room for one more, and takes it if the cost is 1.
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
