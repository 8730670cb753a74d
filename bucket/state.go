package bucket

import (
	"time"
	"unique"

	"github.com/tokenring/tokenring/bucket/internal/algo"
	"github.com/tokenring/tokenring/bucket/internal/calendar"
	"github.com/tokenring/tokenring/bucket/internal/ledger"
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
	Tiers   Tiers
}

// exportState returns the bucket at position i as it is now, to be sent to another store.
func (s *shard) exportState(i int, now calendar.Moment) State {
	b := &s.entries[i]
	return stateOf(b.Rule.Value(), b.key(), new(b.Export(now)))
}

func stateOf(r algo.Rule, key string, st *algo.State) State {
	return State{
		Name: r.Name, Key: key, Limit: Limit(r.Limit), Version: r.Version, Writer: Writer(r.Writer), Deficit: st.Deficit, End: st.End,
		Written: st.Written, Leases: Leases(st.Leases), Ledger: Ledger(st.Ledger), History: History(st.History), Lock: Lock(st.Lock),
		Tiers: Tiers(r.Tiers),
	}
}

func (st *State) cell() *algo.State {
	return &algo.State{
		Deficit: st.Deficit, End: st.End, Written: st.Written,
		Leases: ledger.LeaseText(st.Leases), Ledger: ledger.Text(st.Ledger), History: algo.History(st.History), Lock: algo.Lock(st.Lock),
	}
}

func (st *State) rule() algo.Rule {
	return algo.Rule{Limit: algo.Limit(st.Limit), Version: st.Version, Name: st.Name, Writer: ledger.Writer(st.Writer), Tiers: algo.Tiers(st.Tiers)}
}

// importState gives the bucket at position i the limit, the level and the leases of a state.
func (s *shard) importState(i int, st *State, now calendar.Moment) {
	defer s.accountEntry(i, s.entries[i].footprint())
	b := &s.entries[i]
	if r := st.rule(); b.Rule.Value() != r {
		b.Rule = unique.Make(r)
	}
	b.Import(st.cell(), now)
	s.markUnsaved(i)
}

// roomBytes is about the size of a plain bucket in a message.
const roomBytes = 96

// Room returns how many plain buckets would take as much room in a message.
func (st *State) Room() int {
	return 1 + (len(st.Key)+len(st.Leases)+len(st.Ledger)+len(st.History))/roomBytes
}

// Empty reports whether the bucket has nothing that another store needs to know.
func (st *State) Empty() bool {
	hasRecords := st.Ledger != "" || st.History != "" || st.Lock != Lock{}
	return st.Gone || (st.Deficit <= 0 && !hasRecords)
}

// After returns the bucket as it is after a time without checks. A time below zero changes nothing.
func (st State) After(d time.Duration) State {
	st.Deficit = algo.Limit(st.Limit).DeficitAfter(st.Deficit, d)
	st.Common = algo.Limit(st.Limit).DeficitAfter(st.Common, d)
	if st.Limit.HasLeases() && d > 0 {
		st.Leases = Leases(ledger.LeaseText(st.Leases).Decode(0).Encode(int64(d)))
		st.Deficit = int64(st.Leases.Len())
	}
	return st
}

// Leases are the encoded leases of a bucket: the id of each, and the time until it expires.
type Leases string

// Valid reports whether the text can have come from a store.
func (s Leases) Valid() bool { return ledger.LeaseText(s).Valid() }

// Len returns how many leases there are.
func (s Leases) Len() int { return ledger.LeaseText(s).Len() }

// A Ledger says which writers have used a bucket, and what was refunded, reset or released. It is empty if all usage is that
// of State.Writer.
type Ledger string

// Valid reports whether the text can have come from a store.
func (s Ledger) Valid() bool { return ledger.Text(s).Valid() }

// A History is the previous period of a quota, or the usage of a rate under a larger plan. Most buckets have none.
type History string

// Valid reports whether the text can have come from a bucket with this limit.
func (h History) Valid(l Limit) bool { return algo.History(h).Valid(algo.Limit(l)) }

// Tiers are the plan, the quota and the billing day that applied in the last periods of a quota.
type Tiers string

// Valid reports whether the text can have come from a store.
func (s Tiers) Valid() bool { return algo.Tiers(s).Valid() }

// A Lock is the lockout of a key. It is kept in the key's bucket rather than in a second one, so the two cannot be evicted or
// transferred apart. Copies merge as a last-writer-wins register. The zero Lock is none.
type Lock struct {
	At     int64 // Unix nanoseconds of the denial that began it, or of the reset that lifted it
	Until  int64 // Unix nanoseconds of its end; if it is lifted, of the end of any lock that an older copy may have
	Lifted bool
}

// Valid reports whether the lock can have come from a store.
func (k Lock) Valid() bool { return algo.Lock(k).Valid() }
