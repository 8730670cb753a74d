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
// A pointer that passes through an interface escapes to the heap. So all that a caller may have on its stack is passed and
// returned by value.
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
	// deficitBounds returns how many units a bucket can lack, and how many of them it takes over from another limit.
	deficitBounds(l Limit) (deepest, carried int64)
}

// levelKind is the part of a kind that follows the passing of time.
type levelKind interface {
	// newLevel returns the level of a bucket that lacks so many units from now on.
	newLevel(l Limit, deficit int64, now calendar.Moment) Level
	// refill brings a level up to date. Ended says that the ledger belongs to a period that is over.
	refill(l Limit, v Level, now calendar.Moment) (_ Level, ended bool)
	// refresh is refill for a whole cell. Turned says that it has begun another period.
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
	// decideFull decides a request that finds no bucket and needs none.
	decideFull(req Request, now calendar.Moment) Response
	// preview decides a peek as if the bucket had adopted its limit, which is of this kind. If it declines, the
	// bucket does adopt the limit.
	preview(b *Cell, req Request, now calendar.Moment) (_ Response, ok bool)
}

// replicatedKind is the part of a kind that replicates and merges buckets.
type replicatedKind interface {
	// export returns the deficit and the leases as of now. It changes nothing.
	export(l Limit, v Level, held ledger.Leases, now calendar.Moment) (deficit int64, sent ledger.LeaseText)
	// install completes a bucket that has the level and the ledger of an exported state.
	install(b Cell, sent ledger.LeaseText, now calendar.Moment) Cell
	// followLevel implements [Cell.FollowLevel].
	followLevel(b *Cell, deficit int64, now calendar.Moment)
	// completeLedger adds to a stored ledger what its refilled bucket implies. trimLedger prepares it to be stored again.
	completeLedger(b Cell, g ledger.Ledger, now calendar.Moment) ledger.Ledger
	trimLedger(b Cell, g ledger.Ledger) (Cell, ledger.Ledger)
	// tombstoneLife returns how long any copy of a bucket may take to become full.
	tombstoneLife(l Limit, now calendar.Moment) time.Duration
	// merge gives a bucket the usage of a joined ledger. Written is the time of the last write to either copy.
	merge(b *Cell, g ledger.Ledger, written int64, now calendar.Moment)
}

// A historyKind keeps a History.
type historyKind interface {
	validHistory(h History) bool
	// inherit completes the conversion of a bucket to another limit of the same kind.
	inherit(b Cell, c conversion, req Request, now calendar.Moment) conversion
	// joinHistory merges the histories of two copies. It is idempotent and commutative.
	joinHistory(a, b History, now calendar.Moment) History
	// retains reports whether the history of a full bucket is still needed, and how many tokens a report would miss.
	retains(b Cell, now calendar.Moment) (needed bool, reported int64)
	// postponesEdit reports whether a peek has to work on a clone, because a refresh would change the effect of an edit
	// that the bucket has not seen yet.
	postponesEdit(b *Cell, dryRun bool, now calendar.Moment) bool
}

// A planKind loses usage when a bucket adopts a smaller limit, so it has to reconcile limits that are in use at once.
type planKind interface {
	// canDecideByTime reports whether apply can decide by the other limit while the bucket keeps l.
	canDecideByTime(l, other Limit) bool
	// outranks reports whether a merged bucket gets the limit l rather than another one of the same version.
	outranks(l, other Limit) bool
	// absorb returns the level of a merged bucket, one of whose copies had another limit.
	absorb(b Cell, other Limit, now calendar.Moment) Level
}

// A periodicKind counts in periods of the wall clock. Its Level.at is the end of the period, in Unix nanoseconds.
type periodicKind interface {
	// ended reports whether the period of a level is over.
	ended(l Limit, v Level, now calendar.Moment) bool
	// align returns level.at for the end of a period that another node or an earlier run has computed.
	align(l Limit, end int64) int64
	// continues reports whether the limit of the request, which is of this kind, takes over a level without a refill.
	continues(req Request, from Limit, v Level, now calendar.Moment) bool
	// usageExpired reports whether usage that l took over at a Unix time, which is 0 if unknown, no longer counts.
	usageExpired(l, from Limit, edit int64, now calendar.Moment) bool
	// dropOutdated drops from the ledger of a copy with the limit l what has expired under the newer limit.
	dropOutdated(g ledger.Ledger, l, to Limit, now calendar.Moment) ledger.Ledger
	// exportHistory returns the history of a bucket that is sent with this deficit.
	exportHistory(b Cell, deficit int64, now calendar.Moment) History
}

// A prolongingKind may count usage for longer than the limit that it replaces.
type prolongingKind interface{ prolongs(l, from Limit) bool }

// A retimingKind changes the expiry of leases for another limit of the same kind.
type retimingKind interface {
	retime(held ledger.Leases, from, to Limit)
}

// The optional interfaces of each kind.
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
	counts    units  // decides which operations fit, and between which kinds an edit carries usage
	credits   bool   // a refund counts even if its bucket is full: see ledger.Ledger.AddCredit
	hasLeases bool   // buckets have leases, so a few of them can take much of the memory
}

// params has the kind of a limit, and those of its parameters that only the kind interprets.
type params struct {
	kind     *kindInfo
	period   calendar.Period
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
func (l Limit) HasLeases() bool { return l.kind().hasLeases }

// KeepsCredit reports whether a refund counts even if its bucket is full.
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

// sameUnits reports whether usage under one limit means anything under the other. Slots, hits and tokens do not become
// each other.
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

// kindDefaults has the methods in which most kinds agree. It suits a kind whose level runs on the monotonic clock.
type kindDefaults struct{}

func (*kindDefaults) refills(Limit) bool { return true }

func (*kindDefaults) install(b Cell, _ ledger.LeaseText, _ calendar.Moment) Cell { return b }

// deficitBounds ends a debt at one full bucket, and carries none over. Reservations come on top of both.
func (*kindDefaults) deficitBounds(l Limit) (deepest, carried int64) {
	return 2*l.capacity() + l.reservable(), l.capacity() + l.reservable()
}

func (*kindDefaults) newLevel(l Limit, deficit int64, now calendar.Moment) Level {
	return Level{units: l.unitsAt(deficit), at: now.Mono}
}
