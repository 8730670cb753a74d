package datadir

import (
	"encoding/binary"

	"github.com/tokenring/tokenring/bucket"
)

// The tiers are the last part of a partition record, so older releases stop reading before them.

// A tiersEncoder encodes the tiers (plan, quota and billing day) of the buckets without a rate. Most keys share them, so it
// writes a table of the distinct values, and an index for each bucket.
type tiersEncoder struct {
	table, positions []byte
	known            map[bucket.Tiers]uint64
}

func (e *tiersEncoder) reset() {
	e.table, e.positions = e.table[:0], e.positions[:0]
	clear(e.known)
}

func (e *tiersEncoder) bucket(st *bucket.State) {
	at, ok := e.known[st.Tiers]
	if !ok {
		at = uint64(len(e.known))
		e.known[st.Tiers], e.table = at, appendText(e.table, string(st.Tiers))
	}
	e.positions = binary.AppendUvarint(e.positions, at)
}

func (e *tiersEncoder) append(b []byte) []byte {
	return append(append(binary.AppendUvarint(b, uint64(len(e.known))), e.table...), e.positions...)
}

// tiers reads what a tiersEncoder has written for these buckets.
func (d *decoder) tiers(states []bucket.State) {
	table := make([]bucket.Tiers, d.count(1))
	for i := range table {
		table[i] = bucket.Tiers(d.text())
		if !table[i].Valid() {
			d.fail()
		}
	}
	for i := range states {
		if at := d.uvarint(); at < uint64(len(table)) {
			states[i].Tiers = table[at]
		} else {
			d.fail()
		}
	}
}
