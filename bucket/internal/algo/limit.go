package algo

import (
	"math/bits"
	"time"
	"unique"

	"github.com/tokenring/tokenring/bucket/internal/calendar"
	"github.com/tokenring/tokenring/bucket/internal/ledger"
)

// maxCapacity bounds the capacity of a bucket in units. A bucket can be in debt by as much again, and even
// the distance between full and the deepest debt then fits into an int64.
const maxCapacity = ledger.MaxDeficit / 2

// Never is the duration until something that will not happen: the retry of a cost above the burst, or the reset of a
// bucket that never refills.
const Never time.Duration = -1

// A Limit is how many tokens a bucket holds and how it refills: at a rate, all at once at the end of a
// period, or one by one as leases end. The zero Limit holds nothing and denies every cost above zero. Limits
// can be compared with ==: two that were made from the same numbers are equal.
//
// Tokens are counted in units, so that nothing is ever rounded. Take a rate of n tokens in d nanoseconds and
// reduce the fraction n/d. One token is then d units, and n units refill per nanosecond.
type Limit struct {
	burst int64 // tokens in a full bucket
	n     int64 // units that refill per nanosecond; 0 if the bucket never refills
	d     int64 // units in a token; 0 only in the zero Limit

	params unique.Handle[params]
}

func gcd(a, b int64) int64 {
	for b != 0 {
		a, b = b, a%b
	}
	return a
}

// Burst is the number of tokens in a full bucket.
func (l Limit) Burst() int64 { return l.burst }

// Rate returns the refill rate as a reduced fraction. Tokens is 0 if the limit does not refill continuously.
func (l Limit) Rate() (tokens int64, per time.Duration) {
	return l.n, time.Duration(max(l.d, 1))
}

// Refills reports whether an idle bucket becomes full again.
func (l Limit) Refills() bool { return l.kind().refills(l) }

// FillTime returns how long an empty bucket takes to fill at most, rounded up, or Never. For a quota it is the
// length of the current period.
func (l Limit) FillTime(c *calendar.Clock) time.Duration { return l.kind().fillTime(l, c) }

// Share returns the part of the limit that one of n nodes may spend by itself while it cannot reach the others:
// 1/n of the rate, and 1/n of the burst, quota or slots rounded up. If that rate cannot be represented
// exactly, it is rounded down, but not to zero.
func (l Limit) Share(n int) Limit {
	if n <= 1 || l.burst == 0 {
		return l
	}
	parts := int64(n)
	share := l
	share.burst, share.d = (l.burst-1)/parts+1, max(l.d, 1)
	if share.n == 0 {
		return share
	}
	g := gcd(share.n, parts)
	share.n, parts = share.n/g, parts/g
	// Divide the rate n/d by what is left of parts. Multiplying d is exact. If the capacity would then overflow, divide
	// n instead, which rounds down.
	if room := maxCapacity / share.burst / share.d; parts <= room {
		share.d *= parts
	} else {
		share.n = max(share.n/parts, 1)
	}
	return share
}

func (l Limit) capacity() int64 { return l.burst * l.d }

// wait returns how long the given number of units takes to refill, rounded up.
func (l Limit) wait(units int64) time.Duration {
	switch {
	case units <= 0:
		return 0
	case l.n == 0:
		return Never
	case l.n == 1: // true for most rates, and spares a division
		return time.Duration(units)
	}
	return time.Duration((units-1)/l.n + 1)
}

// unitsAt returns the units of a bucket with this deficit, capped at the deepest debt that the kind allows.
func (l Limit) unitsAt(deficit int64) int64 {
	deepest, _ := l.kind().deficitBounds(l)
	return l.capacity() - min(deficit, deepest)
}

// convert turns a deficit in units of another limit into units of l. The kind bounds the result.
func (l Limit) convert(deficit int64, from Limit) int64 {
	_, carried := l.kind().deficitBounds(l)
	return min(l.scale(deficit, from), carried)
}

// scale turns units of another limit into units of l, rounded up, and at most MaxDeficit.
func (l Limit) scale(units int64, from Limit) int64 {
	if l.d == from.d || units <= 0 {
		return units
	}
	hi, lo := bits.Mul64(uint64(units), uint64(l.d))
	if hi >= uint64(from.d) {
		return ledger.MaxDeficit
	}
	q, r := bits.Div64(hi, lo, uint64(from.d))
	return int64(min(min(q, ledger.MaxDeficit)+min(r, 1), ledger.MaxDeficit))
}

// DeficitAfter returns what is left of a deficit after an idle time.
func (l Limit) DeficitAfter(deficit int64, d time.Duration) int64 {
	v := Level{units: l.unitsAt(deficit)}
	v.accrue(l, int64(d))
	return l.capacity() - v.units
}
