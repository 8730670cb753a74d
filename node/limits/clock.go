package limits

import "time"

// A clock gives the time by which layers and temporary overrides expire: that of the machine, plus this correction. It is part of each
// Set, since RegistryConfig.Now is too slow for checks.
type clock time.Duration

func (c clock) now() time.Time { return time.Now().Add(time.Duration(c)) }

// Now returns the time by which bans, grants and temporary overrides expire. It follows Registry.Now with each command and each Registry.Expire.
func (s *Set) Now() time.Time { return s.clock.now() }

// leastCorrection is above the noise of reading two clocks.
const leastCorrection = time.Second

// followClock gives the limits the time of the cluster.
func (r *Registry) followClock() {
	before := time.Now()
	correct := r.Now()
	after := time.Now()
	if after.Sub(before) > leastCorrection/2 { // the process has stalled in between
		return
	}
	correction := correct.Sub(after)
	if correction.Abs() < leastCorrection {
		correction = 0
	}
	r.mu.Lock()
	defer r.mu.Unlock()
	if (correction - time.Duration(r.set.clock)).Abs() >= leastCorrection {
		r.publish(r.set.withClock(clock(correction)))
	}
}

func (s *Set) withClock(c clock) *Set {
	next := s.With(nil)
	next.clock = c
	for name, l := range s.limits {
		l = l.clone()
		l.clock = c
		l.rebuildLayers(s.onFailure, func(*layer) bool { return false })
		l.layers.settle()
		next.limits[name] = l
	}
	return next
}
