package events

import (
	"hash/maphash"
	"slices"
)

// This file bounds the memory of events. Each type has a fixed part of it, so denials never displace the other types.
//
// Within a type, the records of one limit and one minute form a group. When memory is full, the largest group loses its newest
// records, so a flood only evicts its own events. A group that has overflowed counts as floodWeight times its size, so that hours
// of flooding do not evict ordinary minutes either. Threshold events are evicted oldest first, since their consumers poll.

const (
	minuteMS    = 60_000
	floodWeight = 16

	// Memory per record and per group, excluding strings. A record also has a pointer in its group, and may have an entry in store.open.
	recordBytes = 128 + 16 + 48
	groupBytes  = 96
)

// A pool has the records of one type.
type pool struct {
	budget, bytes int64
	groups        []*group // the oldest first
	expired       uint64   // the highest seq that has outlived the retention
	dropped       int64    // records, for metrics
}

// A stream stands for the events of one type and one limit.
type stream struct {
	limit   string
	kind    Type
	seed    maphash.Seed
	pool    *pool
	current [2]*group // the groups of the latest minute, by lane
	lost    loss
	used    int64 // when it last got or lost a record
}

// A lane selects one of a minute's two groups. In a flood, keys that are denied repeatedly get their own group, since
// they are more likely to be customers.
type lane int

const (
	anyKey lane = iota
	repeatedKey
)

// A loss describes records that were dropped.
type loss struct {
	From int64  `json:"from"`
	To   int64  `json:"to"`
	Seq  uint64 `json:"seq"` // the highest sequence number of a dropped record
}

type group struct {
	stream  *stream
	minute  int64
	records []*record // the oldest first
	bytes   int64
	newest  uint64 // the highest seq
	held    int    // how many records have no seq yet
	flooded bool
}

func (g *group) weight() int64 {
	if g.flooded {
		return g.bytes * floodWeight
	}
	return g.bytes
}

// A store has the events of one node. It is not safe for concurrent use.
type store struct {
	pools   [len(types)]pool
	streams map[string]*[len(types)]stream // by limit
	open    latest
	seq     uint64 // the last sequence number that was assigned
}

func newStore(budget int64) *store {
	s := &store{streams: map[string]*[len(types)]stream{}}
	s.setBudget(budget)
	return s
}

// sixteenths has the part of the memory that each of types gets. Pauses need little, since only trusted callers cause them.
var sixteenths = [len(types)]int64{8, 3, 1, 4}

func (s *store) setBudget(bytes int64) {
	for i, share := range sixteenths {
		p := &s.pools[i]
		for p.budget = bytes * share / 16; p.bytes > p.budget; {
			s.evict(p.victim())
		}
	}
}

func (s *store) stream(limit string, kind Type) *stream {
	all := s.streams[limit]
	if all == nil {
		all = new([len(types)]stream)
		for i, kind := range types {
			all[i] = stream{limit: limit, kind: kind, seed: maphash.MakeSeed(), pool: &s.pools[i]}
		}
		s.streams[limit] = all
	}
	return &all[slices.Index(types[:], kind)]
}

// refuses reports whether a lane is known to take no more records in this minute.
func (st *stream) refuses(l lane, now int64) bool {
	g := st.current[l]
	return g != nil && g.flooded && g.minute == now/minuteMS
}

// bytes estimates the memory of a record, including the allocator's rounding. The plan name is shared with the limit,
// so it does not count.
func (r *record) bytes() int64 { return recordBytes + int64(len(r.key)+len(r.text))*9/8 + 16 }

// add stores a record whose id and seq are set. It returns false if there is no room.
func (s *store) add(st *stream, l lane, r *record) bool {
	p := st.pool
	g := st.current[l]
	size := r.bytes()
	if g == nil || g.minute != r.time/minuteMS {
		g = &group{stream: st, minute: r.time / minuteMS}
		st.current[l] = g
	}
	// Cap the share of a single minute, so that a flood leaves room for the next.
	if most := p.budget / [...]int64{anyKey: 2, repeatedKey: 8}[l]; g.bytes+size > most && st.kind != Threshold {
		g.flooded = true
	}
	for !g.flooded && p.bytes+size+groupBytes > p.budget && len(p.groups) > 0 {
		if victim := p.victim(); victim != g || st.kind == Threshold {
			s.evict(victim)
		} else {
			g.flooded = true
		}
	}
	if g.flooded {
		return false
	}
	if len(g.records) == 0 {
		p.groups, size = append(p.groups, g), size+groupBytes
	}
	g.records = append(g.records, r)
	g.bytes = g.bytes + size
	p.bytes = p.bytes + size
	st.used = r.time
	g.newest = max(g.newest, r.seq)
	if r.seq == 0 {
		g.held++
	}
	return true
}

// victim returns the group to evict from. The pool must not be empty.
func (p *pool) victim() *group {
	victim := p.groups[0]
	if victim.stream.kind != Threshold {
		for _, g := range p.groups {
			if g.weight() > victim.weight() {
				victim = g
			}
		}
	}
	return victim
}

// evict drops an eighth of a group at once, to amortize the search for a victim.
func (s *store) evict(g *group) {
	n := (len(g.records) + 7) / 8
	gone, kept := g.records[len(g.records)-n:], g.records[:len(g.records)-n]
	if g.stream.kind == Threshold {
		gone, kept = g.records[:n], g.records[n:]
	}
	for _, r := range gone {
		g.stream.lose(r.time, r.last, s.release(g, r))
	}
	g.records = slices.Clone(kept)
	if len(kept) == 0 {
		p := g.stream.pool
		g.bytes = 0
		p.bytes -= groupBytes
		p.groups = slices.DeleteFunc(p.groups, func(other *group) bool { return other == g })
	}
}

// release removes a record from the memory accounting and from s.open. It returns the sequence number under which to
// report the loss, which is a new one if the record was held back.
func (s *store) release(g *group, r *record) (seq uint64) {
	g.bytes, g.stream.pool.bytes = g.bytes-r.bytes(), g.stream.pool.bytes-r.bytes()
	s.open.remove(r)
	if r.seq == 0 {
		g.held--
		return s.next()
	}
	return r.seq
}

func (s *store) next() uint64 {
	s.seq++
	return s.seq
}

// lose notes that a record was dropped, or was not stored.
func (st *stream) lose(from, to int64, seq uint64) {
	if st.lost.Seq == 0 {
		st.lost.From = from
	}
	st.lost, st.used = loss{min(st.lost.From, from), max(st.lost.To, to), max(st.lost.Seq, seq)}, max(st.used, to)
	st.pool.dropped++
}

// expire drops the groups whose events all ended before the given time, and prunes s.open.
func (s *store) expire(before, now int64) {
	for i := range s.pools {
		p := &s.pools[i]
		p.groups = slices.DeleteFunc(p.groups, func(g *group) bool {
			if g.minute*minuteMS >= before || slices.ContainsFunc(g.records, func(r *record) bool { return r.last >= before }) {
				return false
			}
			for _, r := range g.records {
				p.expired = max(p.expired, s.release(g, r))
			}
			g.records = nil
			g.bytes = 0
			p.bytes = p.bytes - groupBytes
			return true
		})
	}
	for limit, all := range s.streams {
		for i := range all {
			if all[i].lost.To < before {
				all[i].lost = loss{}
			}
		}
		if !slices.ContainsFunc(all[:], func(st stream) bool { return st.used+2*foldFor >= before }) {
			delete(s.streams, limit)
		}
	}
	s.open.sweep(now)
}

// rekey replaces the keys of a limit.
func (s *store) rekey(limit string, key func(string) string) {
	for i := range s.pools {
		p := &s.pools[i]
		for _, g := range p.groups {
			if g.stream.limit != limit {
				continue
			}
			for _, r := range g.records {
				before := r.bytes()
				r.key = key(r.key)
				g.bytes, p.bytes = g.bytes+r.bytes()-before, p.bytes+r.bytes()-before
			}
		}
		for p.bytes > p.budget {
			s.evict(p.victim())
		}
	}
}
