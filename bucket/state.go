package bucket

import (
	"time"
	"unique"
)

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
	return stateOf(b.rule.Value(), b.key(), new(b.Export(now)))
}

func stateOf(r rule, key string, st *cellState) State {
	return State{
		Name: r.name, Key: key, Limit: r.Limit, Version: r.version, Writer: r.writer, Deficit: st.Deficit, End: st.End,
		Written: st.Written, Leases: st.Leases, Ledger: st.Ledger, History: st.History, Lock: st.Lock,
	}
}

func (st *State) cell() *cellState {
	return &cellState{
		Deficit: st.Deficit, End: st.End, Written: st.Written,
		Leases: st.Leases, Ledger: st.Ledger, History: st.History, Lock: st.Lock,
	}
}

func (st *State) rule() rule { return rule{st.Limit, st.Version, st.Name, st.Writer} }

// set gives the bucket at position i the limit, the level and the leases of a state.
func (s *shard) set(i int, st *State, now moment) {
	defer s.resized(i, s.size(i))
	b := &s.entries[i]
	if r := st.rule(); b.rule.Value() != r {
		b.rule = unique.Make(r)
	}
	b.Import(st.cell(), now)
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

// After returns the bucket as it is after a time without checks. A time below zero changes nothing.
func (st State) After(d time.Duration) State {
	st.Deficit, st.Common = st.Limit.deficitAfter(st.Deficit, d), st.Limit.deficitAfter(st.Common, d)
	if st.Limit.HasLeases() && d > 0 {
		st.Leases = st.Leases.receive(0).send(int64(d))
		st.Deficit = int64(st.Leases.Len())
	}
	return st
}
