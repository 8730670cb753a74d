package bucket

import (
	"fmt"
	"strings"
	"time"
	"unique"
)

// kinds lists the kinds of limits. The package comment says how to add one.
var kinds = [...]*kindInfo{
	&rateInfo,
	&quotaInfo,
	&concurrentInfo,
	&windowInfo,
}

// A kind is the algorithm of a limit. Implementations have no state, and each gives level.at its own meaning.
//
// A pointer that passes through an interface escapes to the heap. So a stored bucket is passed as its locked shard and
// its position, and all that a caller may have on its stack is passed and returned by value.
type kind interface {
	limitKind
	levelKind
	decidingKind
	editedKind
	replicatedKind
	mergedKind
	historyKind
}

// limitKind is the part of a kind that describes its limits.
type limitKind interface {
	// format implements [Limit.Kind]. parse implements [LimitOf], and gets the text after the name.
	format(l Limit) string
	parse(text string, tokens int64, per time.Duration, burst int64) (Limit, error)
	// refills and fillTime implement [Limit.Refills] and [Limit.FillTime].
	refills(l Limit) bool
	fillTime(l Limit) time.Duration
	// deficitBounds returns how many units a bucket can lack, and how many of them it takes over from another limit.
	deficitBounds(l Limit) (deepest, carried int64)
}

// levelKind is the part of a kind that follows the passing of time.
type levelKind interface {
	// newLevel returns the level of a bucket that lacks so many units from now on.
	newLevel(l Limit, deficit int64, now moment) level
	// refill adds what has come back by now. Ended says that the ledger belongs to a period that is over.
	refill(l Limit, v level, now moment) (_ level, ended bool)
	// refresh is refill for a stored bucket and its leases. Turned says that replicas need the whole bucket again.
	refresh(s *shard, i int, now moment) (turned bool)
	// fullAt returns the time on the store's clock at which a bucket will be full, or math.MaxInt64 for never.
	fullAt(l Limit, v level, now moment) int64
	// over reports whether a bucket is full, so that the caller may drop it.
	over(l Limit, v level, now moment) bool
	// terms returns what eviction needs to rank the buckets of a limit.
	terms(l Limit, now moment) terms
}

// decidingKind is the part of a kind that answers takes.
type decidingKind interface {
	// apply applies an operation to a refreshed bucket, and notes the change for the replicas.
	apply(s *shard, i int, t Take, p prepared, now moment) Outcome
	// answerFull answers a take that finds no bucket and needs none.
	answerFull(t Take, now moment) Outcome
}

// editedKind is the part of a kind that handles a take whose limit is not that of its bucket.
type editedKind interface {
	// translates reports whether apply can decide by the other limit while the bucket keeps l: see Take.Replace.
	translates(l, other Limit) bool
	// preview answers a peek as if the bucket had adopted its limit, which is of this kind. If it declines, the
	// bucket does adopt the limit.
	preview(s *shard, i int, t Take, now moment) (_ Outcome, ok bool)
	// continues reports whether the limit of the take, which is of this kind, takes over a level without a refill.
	continues(t Take, from Limit, v level, now moment) bool
	// outlived reports whether usage that l took over at a Unix time, which is 0 if unknown, no longer counts.
	outlived(l, from Limit, edit int64, now moment) bool
	// endsSoon reports whether a bucket has usage that an edit could prolong, and that may be gone by the next sweep.
	endsSoon(l Limit, v level, now moment) bool
	// prolongs reports whether usage may count for longer under l than under the limit that l replaces.
	prolongs(l, from Limit) bool
	// retime changes the leases of a bucket for another limit of the same kind.
	retime(held leases, from, to Limit)
	// outdate drops from the ledger of a copy with the limit l what has come back under the newer limit.
	outdate(g ledger, l, to Limit, now moment) ledger
}

// replicatedKind is the part of a kind that moves buckets between stores.
type replicatedKind interface {
	// export returns State.Deficit and State.Leases as of now. It changes nothing.
	export(l Limit, v level, held leases, now moment) (deficit int64, sent Leases)
	// exportTime turns level.at into State.End, and importTime turns it back.
	exportTime(v level) (end int64)
	importTime(end int64, now moment) int64
	// install completes a bucket that has the level and the ledger of a state, and returns its leases.
	install(b entry, sent Leases, now moment) (entry, leases)
	// follow applies a Leveled or Leased step of a journal. It returns false if the step does not fit the kind.
	follow(s *shard, i int, step Step, l lease, now moment) bool
	// age implements [State.After].
	age(st State, d time.Duration) State
}

// mergedKind is the part of a kind that keeps ledgers and merges copies.
type mergedKind interface {
	// completeLedger adds to a stored ledger what its refilled bucket implies. trimLedger prepares it to be stored again.
	completeLedger(b entry, g ledger, now moment) ledger
	trimLedger(b entry, g ledger) (entry, ledger)
	// memory returns how long any copy of a bucket may take to become full, and so how long a tombstone is kept.
	memory(l Limit) time.Duration
	// remembers reports whether a merge may still need the ledger or the released leases of a bucket.
	remembers(b entry, now moment) bool
	// merge gives a bucket the usage of a joined ledger. Written is the time of the last write to either copy.
	merge(s *shard, i int, id bucketID, g ledger, written int64, now moment)
	// shareFork and mergeFork implement [Store.Shared] and the deprecated [Store.Merge] for one bucket.
	shareFork(st State, base *Base, now moment) State
	mergeFork(s *shard, i int, st State, base *Base, age int, now moment)
}

// A kindInfo is a kind with its constant properties.
type kindInfo struct {
	kind
	name    string // the first word of Limit.Kind, which is stored and sent
	counts  units  // decides which operations fit, and between which kinds an edit carries usage
	credits bool   // a refund counts even if its bucket is full: see credit
	lists   bool   // buckets have lists in shard.held, so a few of them can take much of the memory
}

// params has the kind of a limit, and those of its parameters that only the kind interprets.
type params struct {
	kind     *kindInfo
	period   Period
	duration time.Duration // the hold of a concurrency limit, the length of a window, or Billing.Keep
	options  Options
}

// noParams is what rates without Options have, the zero Limit among them. So the fast path recognizes them without reading
// memory.
var noParams unique.Handle[params]

// kind maps a limit to its kind.
func (l Limit) kind() *kindInfo {
	if l.params == noParams {
		return &rateInfo
	}
	return l.params.Value().kind
}

// HasLeases reports whether State.Leases has the usage of the limit's buckets.
func (l Limit) HasLeases() bool { return l.kind().lists }

// Options returns the options of the limit.
func (l Limit) Options() Options {
	if l.params == noParams {
		return Options{}
	}
	return l.params.Value().options
}

func (l Limit) withOptions(o Options) Limit {
	if o == l.Options() {
		return l
	}
	p := params{kind: &rateInfo}
	if l.params != noParams {
		p = l.params.Value()
	}
	if p.options, l.params = o, noParams; p != (params{kind: &rateInfo}) {
		l.params = unique.Make(p)
	}
	return l
}

// sameParams reports whether two limits differ at most in rate, burst, Options and Billing.
func (l Limit) sameParams(other Limit) bool {
	if l.params == other.params {
		return true
	}
	if !l.IsQuota() || !other.IsQuota() {
		return l.withOptions(Options{}).params == other.withOptions(Options{}).params
	}
	p, o := l.period(), other.period()
	p.day = o.day
	return p == o
}

// sameUnits reports whether usage under one limit means anything under the other. Slots, hits and tokens do not become
// each other.
func (l Limit) sameUnits(other Limit) bool { return l.kind().counts == other.kind().counts }

// Kind returns the kind of a limit as text, to be stored or sent with the other figures. It is "" for a rate.
func (l Limit) Kind() string { return l.kind().format(l) }

// LimitOf returns the limit with this Kind, Rate and Burst.
func LimitOf(kind string, tokens int64, per time.Duration, burst int64) (Limit, error) {
	name, rest, _ := strings.Cut(kind, " ")
	for _, k := range kinds {
		if k.name == name {
			return k.parse(rest, tokens, per, burst)
		}
	}
	return Limit{}, fmt.Errorf("%w: its kind %q is not known here", ErrLimit, name)
}

// kindDefaults has the methods in which most kinds agree. It suits a kind whose level runs on the store's clock.
type kindDefaults struct{}

func (*kindDefaults) refills(Limit) bool                            { return true }
func (*kindDefaults) translates(_, _ Limit) bool                    { return false }
func (*kindDefaults) continues(Take, Limit, level, moment) bool     { return false }
func (*kindDefaults) outlived(_, _ Limit, _ int64, _ moment) bool   { return false }
func (*kindDefaults) prolongs(_, _ Limit) bool                      { return false }
func (*kindDefaults) retime(_ leases, _, _ Limit)                   {}
func (*kindDefaults) outdate(g ledger, _, _ Limit, _ moment) ledger { return g }
func (*kindDefaults) exportTime(level) (end int64)                  { return 0 }
func (*kindDefaults) importTime(_ int64, now moment) int64          { return now.mono }

func (*kindDefaults) install(b entry, _ Leases, _ moment) (entry, leases) { return b, nil }

// deficitBounds ends a debt at one full bucket, and carries none over. Reservations come on top of both.
func (*kindDefaults) deficitBounds(l Limit) (deepest, carried int64) {
	return 2*l.capacity() + l.reservable(), l.capacity() + l.reservable()
}

func (*kindDefaults) newLevel(l Limit, deficit int64, now moment) level {
	return level{units: l.unitsAt(deficit), at: now.mono}
}

func (*kindDefaults) age(st State, d time.Duration) State {
	st.Deficit = st.Limit.deficitAfter(st.Deficit, d)
	st.Common = st.Limit.deficitAfter(st.Common, d)
	return st
}

func (*kindDefaults) remembers(b entry, now moment) bool {
	_, _, keep := b.head()
	if released := b.released(); len(released) > 0 {
		keep = max(keep, released[len(released)-1].until)
	}
	return now.clock.steady() < keep
}
