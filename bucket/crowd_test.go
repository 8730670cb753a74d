package bucket

import (
	"math"
	"strconv"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"
)

// A crowd is the clients of one limit.
type crowd struct {
	name    string
	limit   Limit
	replace bool // as Envoy rules and CL.THROTTLE do
	prefix  string
	within  int // partitions that its keys fall into; 0 for all
}

// crowdLeases numbers the leases of all crowds.
var crowdLeases atomic.Uint32

func (c crowd) of(prefix string) crowd { c.prefix = prefix; return c }

func (c crowd) check(s *Store, i int, cost int64) Decision {
	t := Take{Name: c.name, Key: c.prefix + strconv.Itoa(i), Limit: c.limit, Cost: cost, Replace: c.replace}
	if t.Partition = int(s.hash(t.Key)>>8) % len(s.shards); c.within > 0 {
		t.Partition %= c.within
	}
	if c.limit.Concurrent() && cost > 0 {
		n := crowdLeases.Add(1)
		t.Cost, t.Lease = 1, LeaseID{1, byte(n), byte(n >> 8), byte(n >> 16), byte(n >> 24)}
	}
	return s.Take(&t).Decision
}

func (c crowd) use(s *Store, keys int, cost int64) {
	for i := range keys {
		c.check(s, i, cost)
	}
}

// reset returns how many of the first keys have a full bucket.
func (c crowd) reset(s *Store, keys int) (n int) {
	for i := range keys {
		if d := c.check(s, i, 0); d.Remaining == d.Burst {
			n++
		}
	}
	return n
}

// crowds returns one crowd of each kind, whose limits have this burst.
func crowds(tb testing.TB, name string, burst int64) map[string]crowd {
	quota, _ := LimitOf("quota 876000h", 0, 0, burst)
	leases, _ := NewConcurrent(burst, time.Hour)
	window, _ := NewWindow(min(burst, MaxHits), time.Hour)
	return map[string]crowd{
		"window":   {name: name, limit: window},
		"rate":     {name: name, limit: mustLimit(tb, burst, 15*time.Minute, burst)},
		"fixed":    {name: name, limit: mustLimit(tb, 0, 0, burst)},
		"quota":    {name: name, limit: quota},
		"leases":   {name: name, limit: leases},
		"envoy":    {name: "envoy day", limit: quota, replace: true},
		"throttle": {name: "redis db 0", limit: mustLimit(tb, burst, time.Hour, burst), replace: true},
	}
}

func elastic(maxKeys int, maxBytes int64) *Store {
	return New(Config{Shards: 251, MaxKeys: maxKeys, MaxBytes: maxBytes, Elastic: true})
}

// Floods, transfers, a stash and the sweep meet at both bounds.
func TestEvictionUnderContention(t *testing.T) {
	const victims, bytes = 300, 256 << 10
	s, login := elastic(1000, bytes), crowds(t, "login", 5)["fixed"]
	stash, floods := s.NewStash(), crowds(t, "free", 1000)
	login.use(s, victims, 5)
	var all sync.WaitGroup
	for _, flood := range []crowd{floods["rate"], floods["leases"], floods["quota"].of(strings.Repeat("k", 300))} {
		all.Go(func() { flood.use(s, 3000, 1) })
	}
	all.Go(func() {
		for p := range s.Shards() {
			s.JoinInto(p, stash)
			states, _ := stash.Export(p, -1, math.MaxInt, nil)
			s.Join(p, states)
			s.Sweep(1)
			s.Load()
		}
	})
	all.Wait()
	if lost := login.reset(s, victims); lost > 0 || s.Bytes() > bytes {
		t.Errorf("%d of %d reset, %d of %d bytes; %+v", lost, victims, s.Bytes(), bytes, s.Stats())
	}
	s.check(t)
	stash.checkBytes(t)
}
