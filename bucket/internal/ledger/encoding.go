package ledger

import (
	"encoding/binary"
	"math"
)

// A Text is an encoded [Ledger]. It says which writers have used a bucket, and what was refunded, reset or released.
// It is empty if all usage is that of the bucket's last writer. It is stored on disk, so a later release may only
// append to its format:
//
//	ledger  count of shares, reset, keep, the shares, count of held leases, these, count of released ones, these
//	share   writer, last, spent: tally, cleared: tally, credit: tally and seen
//	tally   refunded, units
//	lease   id in 16 bytes, until (0 if held), writer, stamp
//
// All numbers are signed varints, and all times are Unix nanoseconds.
type Text string

// Valid reports whether the text is a well-formed ledger.
func (s Text) Valid() bool {
	_, ok := s.Decode()
	return ok
}

// AppendNumbers appends varints for a [Reader].
func AppendNumbers(b []byte, numbers ...int64) []byte {
	for _, n := range numbers {
		b = binary.AppendVarint(b, n)
	}
	return b
}

// Encode returns the text of the ledger.
func (g *Ledger) Encode() Text {
	b := AppendNumbers(make([]byte, 0, 128), int64(len(g.shares)), g.ResetAt, g.KeepUntil)
	for _, s := range g.shares {
		b = AppendNumbers(b, int64(s.writer), s.last, s.spent.refunded, s.spent.units, s.cleared.refunded, s.cleared.units)
		b = AppendNumbers(b, s.credit.refunded, s.credit.units, s.credit.seen)
	}
	b = AppendNumbers(b, int64(len(g.Held)))
	for _, l := range g.Held {
		b = AppendNumbers(append(b, l.ID[:]...), 0, int64(l.Writer), l.Stamp)
	}
	b = AppendNumbers(b, int64(len(g.Released)))
	for _, l := range g.Released {
		b = AppendNumbers(append(b, l.ID[:]...), l.Until, int64(l.Writer), l.Stamp)
	}
	return Text(b)
}

// Head returns the number of usage counters, Ledger.ResetAt and Ledger.KeepUntil, without decoding the rest.
func (s Text) Head() (shares, reset, keep int64) {
	r := Reader{Rest: s}
	return r.head()
}

// SharesBefore returns the number of usage counters whose writers began before w, without allocating.
func (s Text) SharesBefore(w Writer) (n int) {
	const otherFields = 8
	r := Reader{Rest: s}
	shares, _, _ := r.head()
	for ; n < int(shares) && Writer(r.Time()) < w&^TagMask; n++ {
		for range otherFields {
			r.Time()
		}
	}
	return n
}

// HasCredit reports whether the ledger has an excess refund (a credit) from after the last reset, without allocating.
func (s Text) HasCredit() bool {
	r := Reader{Rest: s}
	shares, reset, _ := r.head()
	for range shares {
		if c := r.share().credit; c.units > 0 && c.refunded > reset {
			return true
		}
	}
	return false
}

// Decode returns the ledger, and whether the text is valid.
func (s Text) Decode() (g Ledger, ok bool) {
	if s == "" {
		return g, true
	}
	r := Reader{Rest: s}
	g.shares = make([]share, r.Within(0, MaxShares))
	g.ResetAt, g.KeepUntil = r.Time(), r.Time()
	for i := range g.shares {
		g.shares[i] = r.share()
		unsorted := i > 0 && g.shares[i].writer <= g.shares[i-1].writer
		r.Bad = r.Bad || unsorted
	}
	g.Held, g.Released = r.leases(), r.leases()
	if r.Bad {
		return Ledger{}, false
	}
	return g, true
}

// A Reader reads varints from Rest. At the first invalid field it sets Bad, and from then on returns zeros.
type Reader struct {
	Rest Text
	Bad  bool
}

// Within reads a number, which is invalid unless it is between least and most, inclusive.
func (r *Reader) Within(least, most int64) int64 {
	n, size := binary.Varint([]byte(r.Rest[:min(len(r.Rest), binary.MaxVarintLen64)]))
	if size <= 0 || n < least || n > most {
		r.Rest, r.Bad = "", true
		return 0
	}
	r.Rest = r.Rest[size:]
	return n
}

// Time reads a timestamp, or any other number that needs no range check.
func (r *Reader) Time() int64  { return r.Within(math.MinInt64, math.MaxInt64) }
func (r *Reader) tally() tally { return tally{r.Time(), r.units()} }
func (r *Reader) units() int64 { return r.Within(-MaxDeficit, MaxDeficit) }

func (r *Reader) head() (shares, reset, keep int64) {
	return r.Within(0, MaxShares), r.Time(), r.Time()
}

func (r *Reader) share() share {
	return share{writer: Writer(r.Time()), last: r.Time(), spent: r.tally(), cleared: r.tally(), credit: credit{r.tally(), r.units()}}
}

func (r *Reader) leases() Leases {
	all := make(Leases, r.Within(0, int64(min(MaxLeases, len(r.Rest)/len(LeaseID{})))))
	for i := range all {
		l := &all[i]
		r.Rest = r.Rest[copy(l.ID[:], r.Rest):]
		l.Until = r.Time()
		l.Writer = Writer(r.Time())
		l.Stamp = r.Time()
	}
	return all
}
