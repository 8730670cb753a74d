package bucket

import (
	"sync"
	"sync/atomic"
	"unique"

	"github.com/tokenring/tokenring/bucket/internal/algo"
	"github.com/tokenring/tokenring/bucket/internal/calendar"
)

// strays limits how many releases of unknown leases a store remembers, since any client can make them up.
type strays struct {
	refused atomic.Uint64 // releases that found no room

	mu   sync.Mutex // guards room; it may be taken while a shard is locked
	room algo.Cell  // a rate
}

func newStrays(maxKeys int) *strays {
	most := int64(min(maxKeys/64, 1<<16))
	l, _ := algo.NewLimit(most, algo.StrayLife, most) // within the bounds
	s := &strays{room: algo.NewCell(unique.Make(algo.Rule{Limit: l}), "")}
	s.room.Fill(calendar.Moment{})
	return s
}

// AdmitStray takes the room for one release, and reports whether there was any.
func (s *strays) AdmitStray(now calendar.Moment) bool { return s.admit(1, now) }

// admit reports whether there is room for one more, and takes it if the cost is 1.
func (s *strays) admit(cost int64, now calendar.Moment) bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	var d algo.Decision
	s.room.TakePlain(cost, false, now.Mono, &d)
	if !d.Allowed || cost+d.Remaining == 0 {
		s.refused.Add(1)
		return false
	}
	return true
}
