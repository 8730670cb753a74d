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
	Name    string // name of the limit
	Key     string
	Limit   Limit
	Version uint64 // version of Limit
	Deficit int64  // how far the bucket is below full, in fractions of a token; can exceed its capacity
	Common  int64  // only for the deprecated Merge: the part of Deficit that the sender's Base has too
	Gone    bool   // the bucket was dropped; only Name and Key are then set
	End     int64  // for a quota: the end of its period, in Unix nanoseconds
	Leases  Leases // taken slots of a concurrency limit, or hits of a window; Deficit is their number
	Forked  Leases // only for the deprecated Merge: the leases that the sender's Base has

	Writer  Writer // id of the owner that counted whatever usage in Deficit the Ledger does not list
	Written int64  // Unix nanoseconds of that owner's last write to a quota or a concurrency limit
	Ledger  Ledger
	History History
	Lock    Lock
	Tiers   Tiers
}

// exportState returns the current state of the bucket at position i, for sending to another store.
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

// rule returns the part of the state that buckets of one limit share.
func (st *State) rule() algo.Rule {
	return algo.Rule{Limit: algo.Limit(st.Limit), Version: st.Version, Name: st.Name, Writer: ledger.Writer(st.Writer), Tiers: algo.Tiers(st.Tiers)}
}

// importState replaces the limit, the token count and the leases of the bucket at position i with those of st.
func (s *shard) importState(i int, st *State, now calendar.Moment) {
	defer s.accountEntry(i, s.entries[i].footprint())
	b := &s.entries[i]
	if r := st.rule(); b.Rule.Value() != r {
		b.Rule = unique.Make(r)
	}
	b.Import(st.cell(), now)
	s.markUnsaved(i)
}

// roomBytes is the approximate size in a message of a bucket without leases or records for merging.
const roomBytes = 96

// Room estimates the size of the state in a message. The unit is the size of one plain bucket without leases.
func (st *State) Room() int {
	return 1 + (len(st.Key)+len(st.Leases)+len(st.Ledger)+len(st.History))/roomBytes
}

// Empty reports whether the bucket has nothing that another store needs to know.
func (st *State) Empty() bool {
	hasRecords := st.Ledger != "" || st.History != "" || st.Lock != Lock{}
	return st.Gone || (st.Deficit <= 0 && !hasRecords)
}

// After returns the state after it has refilled for the time d without checks. A negative d changes nothing.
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

// A Ledger is the encoded record that lets two versions of a bucket merge, similar to a CRDT: a usage counter for each
// owner that has decided checks (see [Writer]), and what was refunded, reset or released. It is empty if all usage
// belongs to State.Writer.
type Ledger string

// Valid reports whether the text can have come from a store.
func (s Ledger) Valid() bool { return ledger.Text(s).Valid() }

// A History is encoded usage beside a bucket's current token count: the previous period of a quota, or what a rate had
// used under a larger plan before a downgrade. Most buckets have none.
type History string

// Valid reports whether the text can have come from a bucket with this limit.
func (h History) Valid(l Limit) bool { return algo.History(h).Valid(algo.Limit(l)) }

// Tiers encodes the plan, the quota and the billing day that applied in each of the last two periods of a quota.
type Tiers string

// Valid reports whether the text can have come from a store.
func (s Tiers) Valid() bool { return algo.Tiers(s).Valid() }

// A Lock is a time in which all checks of a key are denied: a lockout, which a denial begins, or a pause. It is kept in
// the key's bucket rather than in a second one, so that the two are always evicted and transferred together. When two
// versions merge, the later write wins. The zero Lock means neither.
type Lock struct {
	At     int64 // Unix nanoseconds of the operation that began, extended or lifted it
	Until  int64 // Unix nanoseconds of its end; if Lifted, the latest end that an older version may have
	Lifted bool
	Paused bool // it is a pause: see Take.Pause
}

// Valid reports whether the lock can have come from a store.
func (k Lock) Valid() bool { return algo.Lock(k).Valid() }
