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

	// Estimated bytes per event record and per group of records, excluding strings. recordBytes adds up the struct, the
	// pointer in its group and an entry in the index store.open.
	recordBytes = 128 + 16 + 48
	groupBytes  = 96
)

// A pool has the events of one type, such as denials, within that type's memory budget.
type pool struct {
	budget, bytes int64
	groups        []*group // the oldest first
	expired       uint64   // the highest sequence number of an expired event
	dropped       int64    // how many events were dropped for lack of memory, for metrics
}

// A stream is the state that the events of one type and one limit share.
type stream struct {
	limit   string
	kind    Type
	seed    maphash.Seed
	pool    *pool
	current [2]*group // the latest minute's records, in two groups: see lane
	lost    loss
	used    int64 // when an event was last added or dropped, in Unix milliseconds
}

// A lane selects one of the two groups that store a limit's denials of one minute. Denials go to anyKey until a flood fills it.
// After that, only keys that are denied repeatedly are stored, in repeatedKey: they are more likely to be real customers.
type lane int

const (
	anyKey lane = iota
	repeatedKey
)

// A loss is the time range of events that were dropped for lack of memory.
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
	newest  uint64 // the highest sequence number among the records
	held    int    // how many records have no sequence number yet, which hides them from polling consumers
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

// sixteenths has each event type's share of the memory, in the order of types. Pause events need little, since only
// trusted callers can pause a key.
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

// refuses reports whether this minute's group of records for l has overflowed, so that further events for it are dropped.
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
	// Cap the memory for one limit's events of one minute, so that a flood of denials leaves room for later minutes.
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

// evict drops an eighth of a group's events at once, so that the search for a group to evict from runs less often.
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
// report the loss, which is a new one if the record had none yet.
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

// lose records that an event was dropped for lack of memory, so that the feed can report its time range as incomplete.
func (st *stream) lose(from, to int64, seq uint64) {
	if st.lost.Seq == 0 {
		st.lost.From = from
	}
	st.lost, st.used = loss{min(st.lost.From, from), max(st.lost.To, to), max(st.lost.Seq, seq)}, max(st.used, to)
	st.pool.dropped++
}

// expire drops the groups whose events all ended before the given time, and prunes the index of recent denials.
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

// rekey replaces the key k of each stored event of a limit with key(k).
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
