package algo

import (
	"fmt"
	"strings"
	"time"
	"unique"

	"github.com/tokenring/tokenring/bucket/internal/calendar"
	"github.com/tokenring/tokenring/bucket/internal/ledger"
)

// kinds lists the kinds of limits. The package comment says how to add one.
var kinds = [...]*kindInfo{
	&rateInfo,
	&quotaInfo,
	&concurrentInfo,
	&windowInfo,
}

// A kind is the algorithm of a limit. Implementations have no state, and each gives Level.at its own meaning. Some also
// implement historyKind, planKind, periodicKind, prolongingKind or retimingKind.
//
// A pointer that passes through an interface escapes to the heap. So values that a caller may have on its stack are
// passed and returned by value.
type kind interface {
	limitKind
	levelKind
	decidingKind
	replicatedKind
}

// limitKind is the part of a kind that describes its limits.
type limitKind interface {
	// format implements [Limit.Kind]. parse implements [LimitOf], and gets the text after the name.
	format(l Limit) string
	parse(text string, tokens int64, per time.Duration, burst int64) (Limit, error)
	// refills and fillTime implement [Limit.Refills] and [Limit.FillTime].
	refills(l Limit) bool
	fillTime(l Limit, c *calendar.Clock) time.Duration
	// deficitBounds returns the largest deficit that a bucket can have, and the largest that it carries over from
	// another limit.
	deficitBounds(l Limit) (deepest, carried int64)
}

// levelKind is the part of a kind that refills buckets as time passes.
type levelKind interface {
	// newLevel returns the level of a bucket that has this deficit now.
	newLevel(l Limit, deficit int64, now calendar.Moment) Level
	// refill brings a level up to date. Ended says that a period has ended, so the caller must clear the bucket's
	// ledger.
	refill(l Limit, v Level, now calendar.Moment) (_ Level, ended bool)
	// refresh brings a whole cell up to date, including its ledger and leases. It reports whether a new period has
	// begun.
	refresh(b *Cell, now calendar.Moment) (newPeriod bool)
	// fullAt returns the monotonic time at which a bucket will be full, or math.MaxInt64 for never.
	fullAt(l Limit, v Level, now calendar.Moment) int64
	// expiresBy implements [Cell.ExpiresBy].
	expiresBy(l Limit, v Level, mono int64, now calendar.Moment) bool
	// gauge implements [Limit.Gauge].
	gauge(l Limit, now calendar.Moment) Gauge
}

// decidingKind is the part of a kind that decides requests.
type decidingKind interface {
	// apply applies an operation to a refreshed bucket.
	apply(b *Cell, req Request, now calendar.Moment) (Response, Change)
	// decideFull decides a request for a key that has no bucket and needs none.
	decideFull(req Request, now calendar.Moment) Response
	// preview decides a peek as if the bucket had adopted the request's limit, which is of this kind, but changes
	// nothing. If ok is false, it has declined, and the caller makes the bucket adopt the limit.
	preview(b *Cell, req Request, now calendar.Moment) (_ Response, ok bool)
}

// replicatedKind is the part of a kind that replicates and merges buckets.
type replicatedKind interface {
	// export returns the deficit and the leases as of now. It changes nothing.
	export(l Limit, v Level, held ledger.Leases, now calendar.Moment) (deficit int64, sent ledger.LeaseText)
	// install finishes the import of an exported state. The bucket already has the state's level and ledger.
	install(b Cell, sent ledger.LeaseText, now calendar.Moment) Cell
	// followLevel implements [Cell.FollowLevel].
	followLevel(b *Cell, deficit int64, now calendar.Moment)
	// completeLedger adds to the stored per-owner usage counters g the usage that only the refilled bucket b records.
	// trimLedger is its inverse: it removes from g what need not be stored.
	completeLedger(b Cell, g ledger.Ledger, now calendar.Moment) ledger.Ledger
	trimLedger(b Cell, g ledger.Ledger) (Cell, ledger.Ledger)
	// tombstoneLife returns how long a refund or reset must be remembered: the time that any older version of the
	// bucket may take to become full.
	tombstoneLife(l Limit, now calendar.Moment) time.Duration
	// merge sets the usage of b from g, the merged usage counters of two versions of the bucket. Written is the time of
	// the last write to either version.
	merge(b *Cell, g ledger.Ledger, written int64, now calendar.Moment)
}

// A historyKind is an algorithm whose buckets also store earlier usage (a History): the previous period of a quota, or a
// rate's usage under a larger plan.
type historyKind interface {
	validHistory(h History) bool
	// inherit computes the History, and adjusts the conversion, when a bucket switches to another limit of the same
	// kind.
	inherit(b Cell, c conversion, req Request, now calendar.Moment) conversion
	// joinHistory merges the histories of two versions of a bucket. It is idempotent and commutative.
	joinHistory(a, b History, now calendar.Moment) History
	// retains reports whether a full bucket must be kept for its history, and how many tokens usage reports would lose
	// without it.
	retains(b Cell, now calendar.Moment) (needed bool, reported int64)
	// postponesEdit reports whether a peek has to work on a copy, because a refill under the old limit would change the
	// effect of an edit of the limit that the bucket has not seen yet.
	postponesEdit(b *Cell, dryRun bool, now calendar.Moment) bool
}

// A planKind is an algorithm that caps a bucket's usage at the new burst when the bucket switches to a smaller limit. Only rates
// do. Its methods keep that usage from being lost when one key alternates between limits, such as pricing plans.
type planKind interface {
	// canDecideByTime reports whether a bucket with the limit l can decide a check by the other limit without switching
	// to it. That works if both measure usage as the time until the bucket is full: see Cell.decideByTime.
	canDecideByTime(l, other Limit) bool
	// outranks reports whether a merged bucket gets the limit l rather than the other limit, which has the same
	// version.
	outranks(l, other Limit) bool
	// absorb returns the level of a merged bucket. If other, the limit that lost the merge, has a smaller burst, the usage that
	// did not fit into it is restored from the History.
	absorb(b Cell, other Limit, now calendar.Moment) Level
}

// A periodicKind is an algorithm that counts usage per period of the wall clock, as quotas do. Its Level.at is the end
// of the period, in Unix nanoseconds.
type periodicKind interface {
	// ended reports whether the period of a level is over.
	ended(l Limit, v Level, now calendar.Moment) bool
	// align converts the end of a period, as another node or an earlier run has computed it, into a local Level.at.
	align(l Limit, end int64) int64
	// continues reports whether the usage in v carries over to the request's limit even if its period under the old
	// limit, from, has ended by now. The request's limit must be of this kind.
	continues(req Request, from Limit, v Level, now calendar.Moment) bool
	// usageExpired reports whether the usage that an edit carried over from the limit from to l has expired since. Edit
	// is the Unix time of that edit, or 0 if unknown.
	usageExpired(l, from Limit, edit int64, now calendar.Moment) bool
	// dropOutdated takes the ledger of a bucket that still has the limit l, and drops the usage that has expired under
	// the newer limit to.
	dropOutdated(g ledger.Ledger, l, to Limit, now calendar.Moment) ledger.Ledger
	// exportHistory returns the History to send with a bucket whose exported deficit is given.
	exportHistory(b Cell, deficit int64, now calendar.Moment) History
}

// A prolongingKind is an algorithm in which an edit can make usage expire later, as with a longer window. prolongs
// reports whether replacing the limit from with l may do that.
type prolongingKind interface{ prolongs(l, from Limit) bool }

// A retimingKind is an algorithm that moves the expiry of existing leases when the limit is edited, as for a longer window.
type retimingKind interface {
	retime(held ledger.Leases, from, to Limit)
}

// The optional interfaces are found by type assertions, so a renamed method would silently turn one off. List every kind that
// implements one here, to make that a compile error.
var (
	_ historyKind    = (*rateKind)(nil)
	_ planKind       = (*rateKind)(nil)
	_ historyKind    = (*quotaKind)(nil)
	_ periodicKind   = (*quotaKind)(nil)
	_ prolongingKind = (*quotaKind)(nil)
	_ prolongingKind = (*windowKind)(nil)
	_ retimingKind   = (*windowKind)(nil)
)

// A kindInfo is a kind with its constant properties.
type kindInfo struct {
	kind
	name      string // the first word of Limit.Kind, which is stored and sent
	counts    units  // what it counts; decides which operations fit, and whether usage survives a change of kind
	credits   bool   // set if a refund to a full bucket is kept, to cancel usage that arrives later
	hasLeases bool   // buckets have leases, so a few of them can take much of the memory
}

// params has the kind of a limit, and those of its parameters that only the kind interprets.
type params struct {
	kind     *kindInfo
	period   calendar.Period
	duration time.Duration // the lease time of a concurrency limit, the length of a window, or Billing.Keep
	options  Options
}

// noParams is the Limit.params of a rate without Options, and of the zero Limit. So the fast path recognizes these
// without following a pointer.
var noParams unique.Handle[params]

// kind maps a limit to its kind.
func (l Limit) kind() *kindInfo {
	if l.params == noParams {
		return &rateInfo
	}
	return l.params.Value().kind
}

// HasLeases reports whether the limit's buckets keep their usage as a list of leases, as concurrency limits and windows
// do.
func (l Limit) HasLeases() bool { return l.kind().hasLeases }

// KeepsCredit reports whether a refund to a full bucket is kept, to cancel usage that arrives later.
func (l Limit) KeepsCredit() bool { return l.kind().credits }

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
	p.options, l.params = o, noParams
	if p != (params{kind: &rateInfo}) {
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
	return l.period().OnDay(0) == other.period().OnDay(0)
}

// sameUnits reports whether two limits count the same thing, so that usage can be carried over. Slots, hits and tokens
// cannot be converted into each other.
func (l Limit) sameUnits(other Limit) bool { return l.kind().counts == other.kind().counts }

// Kind returns the kind of a limit as text, to be stored or sent with the other parameters. It is "" for a rate.
func (l Limit) Kind() string { return l.kind().format(l) }

// LimitOf returns the limit with this Kind, Rate and Burst.
func LimitOf(kind string, tokens int64, per time.Duration, burst int64) (Limit, error) {
	name, rest, _ := strings.Cut(kind, " ")
	for _, k := range kinds {
		if k.name == name {
			return k.parse(rest, tokens, per, burst)
		}
	}
	return Limit{}, fmt.Errorf("%w: its kind %q is not known here", calendar.ErrLimit, name)
}

// kindDefaults has default methods for kinds to embed. It suits a kind whose level uses the monotonic clock.
type kindDefaults struct{}

func (*kindDefaults) refills(Limit) bool { return true }

func (*kindDefaults) install(b Cell, _ ledger.LeaseText, _ calendar.Moment) Cell { return b }

// deficitBounds caps the debt at one full bucket, and carries no debt over to another limit. Reserved tokens come on
// top of both bounds.
func (*kindDefaults) deficitBounds(l Limit) (deepest, carried int64) {
	return 2*l.capacity() + l.reservable(), l.capacity() + l.reservable()
}

func (*kindDefaults) newLevel(l Limit, deficit int64, now calendar.Moment) Level {
	return Level{units: l.unitsAt(deficit), at: now.Mono}
}
