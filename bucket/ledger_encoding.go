package bucket

import (
	"encoding/binary"
	"math"
)

// A Ledger says which writers have used a bucket, and what was refunded, reset or released. It is empty if all
// usage is that of State.Writer. It is stored on disk, so a later release may only append to its format:
//
//	ledger  count of shares, reset, keep, the shares, count of held leases, these, count of released ones, these
//	share   writer, last, spent: tally, cleared: tally, credit: tally and seen
//	tally   refunded, units
//	lease   id in 16 bytes, until (0 if held), writer, stamp
//
// All numbers are signed varints, and all times are Unix nanoseconds.
type Ledger string

// Valid reports whether the text can have come from a store.
func (s Ledger) Valid() bool {
	_, ok := s.decode()
	return ok
}

func appendNumbers(b []byte, numbers ...int64) []byte {
	for _, n := range numbers {
		b = binary.AppendVarint(b, n)
	}
	return b
}

func (g *ledger) encode() Ledger {
	b := appendNumbers(make([]byte, 0, 128), int64(len(g.shares)), g.reset, g.keep)
	for _, s := range g.shares {
		b = appendNumbers(b, int64(s.writer), s.last, s.spent.refunded, s.spent.units, s.cleared.refunded, s.cleared.units)
		b = appendNumbers(b, s.credit.refunded, s.credit.units, s.credit.seen)
	}
	b = appendNumbers(b, int64(len(g.held)))
	for _, l := range g.held {
		b = appendNumbers(append(b, l.id[:]...), 0, int64(l.writer), l.stamp)
	}
	b = appendNumbers(b, int64(len(g.released)))
	for _, l := range g.released {
		b = appendNumbers(append(b, l.id[:]...), l.until, int64(l.writer), l.stamp)
	}
	return Ledger(b)
}

// head returns the first fields without decoding the rest.
func (s Ledger) head() (shares, reset, keep int64) {
	r := ledgerReader{rest: s}
	return r.within(0, maxShares), r.time(), r.time()
}

func (s Ledger) decode() (g ledger, ok bool) {
	if s == "" {
		return g, true
	}
	r := ledgerReader{rest: s}
	g.shares = make([]share, r.within(0, maxShares))
	g.reset, g.keep = r.time(), r.time()
	for i := range g.shares {
		w := Writer(r.time())
		g.shares[i] = share{writer: w, last: r.time(), spent: r.tally(), cleared: r.tally(), credit: credit{r.tally(), r.units()}}
		r.bad = r.bad || i > 0 && w <= g.shares[i-1].writer
	}
	if g.held, g.released = r.leases(), r.leases(); r.bad {
		return ledger{}, false
	}
	return g, true
}

// A ledgerReader returns zeros from the first invalid field on.
type ledgerReader struct {
	rest Ledger
	bad  bool
}

func (r *ledgerReader) within(least, most int64) int64 {
	n, size := binary.Varint([]byte(r.rest[:min(len(r.rest), binary.MaxVarintLen64)]))
	if size <= 0 || n < least || n > most {
		r.rest, r.bad = "", true
		return 0
	}
	r.rest = r.rest[size:]
	return n
}

func (r *ledgerReader) time() int64  { return r.within(math.MinInt64, math.MaxInt64) }
func (r *ledgerReader) tally() tally { return tally{r.time(), r.units()} }
func (r *ledgerReader) units() int64 { return r.within(-maxDeficit, maxDeficit) }

func (r *ledgerReader) leases() leases {
	all := make(leases, r.within(0, int64(min(MaxPlaces, len(r.rest)/len(LeaseID{})))))
	for i := range all {
		l := &all[i]
		r.rest = r.rest[copy(l.id[:], r.rest):]
		l.until, l.writer, l.stamp = r.time(), Writer(r.time()), r.time()
	}
	return all
}
