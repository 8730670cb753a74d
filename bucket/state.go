package bucket

import "unique"

// A State is one bucket as it is sent to another node.
type State struct {
	Name    string // of the limit
	Key     string
	Limit   Limit
	Version uint64 // of Limit
	Deficit int64  // units below full; more than the capacity is a debt
	Common  int64  // part of Deficit that the sender's Base has too; see Merge
	Gone    bool   // the bucket was dropped; only Name and Key count then
	End     int64  // of the period of a quota, in Unix nanoseconds
	Leases  Leases // of a concurrent limit or a window; Deficit is how many there are
	Forked  Leases // those that the sender's Base has, in place of Common

	Writer  Writer // has taken what Deficit has beyond Ledger
	Written int64  // Unix nanoseconds of its last write to a quota or a concurrency limit
	Ledger  Ledger
	History History
	Lock    Lock
}

// state returns the bucket at position i as it is now, to be sent to another store.
func (s *shard) state(i int, now moment) State {
	b := &s.entries[i]
	held := s.leasesOf(b)
	st := b.state(held, now)
	if st.Deficit > 0 || b.guards(now) {
		st.Written, st.Ledger = b.written(), b.exportLedger(held)
	}
	st.Lock = b.lock().current(now)
	if needed, _ := b.retains(now); needed || st.Deficit > 0 && b.hasHistory() {
		st.History = b.kind().exportHistory(*b, st.Deficit, now)
	}
	return st
}

func (s *shard) leasesOf(b *entry) leases {
	if s.held == nil {
		return nil
	}
	return s.held[b.id()]
}

// exportLedger returns the ledger of the bucket with these leases.
func (b *entry) exportLedger(held leases) Ledger {
	if b.more == nil || b.rule.Value().writer == 0 {
		return ""
	}
	if len(held) == 0 && b.released() == nil {
		return b.more.ledger
	}
	g, _ := b.more.ledger.decode() // setLedger has written it
	g.held, g.released = held, b.released()
	return g.encode()
}

// state returns the bucket with these leases. It changes nothing, since replicas would not hear of it.
func (b *entry) state(held leases, now moment) State {
	r := b.rule.Value()
	st := State{Name: r.name, Key: b.key(), Limit: r.Limit, Version: r.version, Writer: r.writer}
	st.Deficit, st.Leases = r.kind().export(r.Limit, b.level, held, now)
	st.End = r.kind().exportTime(b.level)
	return st
}

func (st *State) rule() rule { return rule{st.Limit, st.Version, st.Name, st.Writer} }

// level turns the deficit of a state into the level of a bucket that counts from now on.
func (st *State) level(now moment) level {
	return level{units: st.Limit.unitsAt(st.Deficit), at: st.Limit.kind().importTime(st.End, now)}
}

// set gives the bucket at position i the limit, the level and the leases of a state.
func (s *shard) set(i int, st *State, now moment) {
	defer s.resized(i, s.size(i))
	b := &s.entries[i]
	if r := st.rule(); b.rule.Value() != r {
		b.rule = unique.Make(r)
	}
	if held := b.load(st, now); len(held) > 0 {
		s.hold(i, b.id(), held)
	} else {
		delete(s.held, bucketID{st.Name, st.Key})
	}
}

// load gives the bucket the level and the ledger of a state, and returns its leases.
func (b *entry) load(st *State, now moment) (held leases) {
	b.clearLedger()
	b.setHistory(st.History)
	b.setLock(st.Lock)
	if st.Written != 0 || st.Ledger != "" {
		b.annex().written, b.annex().ledger = st.Written, st.Ledger
	}
	b.level = st.level(now)
	*b, held = st.Limit.kind().install(*b, st.Leases, now)
	return held
}

// roomBytes is about the size of a plain bucket in a message.
const roomBytes = 96

// Room returns how many plain buckets would take as much room in a message.
func (st *State) Room() int {
	return 1 + (len(st.Key)+len(st.Leases)+len(st.Ledger)+len(st.History))/roomBytes
}

// Empty reports whether the bucket has nothing that another store needs to know.
func (st *State) Empty() bool {
	return st.Gone || st.Deficit <= 0 && st.Ledger == "" && st.History == "" && st.Lock == Lock{}
}
