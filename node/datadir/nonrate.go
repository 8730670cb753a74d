package datadir

import (
	"encoding/binary"

	"github.com/tokenring/tokenring/bucket"
)

// In a partition record, the buckets of quotas, concurrency limits and windows follow those of rates, where releases without
// these kinds stop reading. The format in doc.go calls them other buckets.

// A nonRateEncoder writes buckets of limits without a rate.
type nonRateEncoder struct {
	rules, buckets []byte
	known          map[rule]uint64 // positions of the rules in the table
	last           rule            // the rule of the previous bucket
	at             uint64          // index of that rule in the table
	count          uint64
}

func (e *nonRateEncoder) reset() {
	e.rules = e.rules[:0]
	e.buckets = e.buckets[:0]
	e.count = 0
	clear(e.known)
}

func (e *nonRateEncoder) bucket(st *bucket.State) {
	r := rule{st.Name, st.Limit, st.Version}
	at, ok := e.at, e.count > 0 && r == e.last
	if !ok {
		at, ok = e.known[r]
	}
	if !ok {
		at = uint64(len(e.known))
		e.known[r] = at
		b := appendText(appendText(e.rules, r.name), r.limit.Kind())
		e.rules = binary.AppendUvarint(binary.AppendUvarint(b, uint64(r.limit.Burst())), r.version)
	}
	b := appendText(binary.AppendUvarint(e.buckets, at), st.Key)
	for _, n := range [...]int64{st.Deficit, st.Common, st.End} {
		b = binary.AppendUvarint(b, uint64(n))
	}
	e.buckets = appendText(b, string(st.Leases))
	e.last, e.at = r, at
	e.count++
}

func (e *nonRateEncoder) append(b []byte) []byte {
	b = append(binary.AppendUvarint(b, uint64(len(e.known))), e.rules...)
	return append(binary.AppendUvarint(b, e.count), e.buckets...)
}

// nonRateBuckets decodes what a nonRateEncoder has written. It marks a bucket as Gone if its limit cannot be constructed on
// this machine, for example because the time zone is unknown.
func (d *decoder) nonRateBuckets() []bucket.State {
	if d.bad || len(d.rest) == 0 {
		return nil // the file is from an earlier release, which stored only buckets of rates
	}
	rules := make([]*rule, d.count(4))
	for i := range rules {
		name := d.text()
		kind := d.text()
		burst := d.nonNegative()
		version := d.uvarint()
		if l, err := bucket.LimitOf(kind, 0, 0, burst); err == nil && kind != "" {
			rules[i] = &rule{name, l, version}
		}
	}
	var states []bucket.State
	for range d.count(6) {
		by, st := d.uvarint(), bucket.State{Key: d.text(), Deficit: d.nonNegative(), Common: d.nonNegative(), End: int64(d.uvarint())}
		st.Leases = bucket.Leases(d.text())
		if by >= uint64(len(rules)) || len(st.Key) > bucket.MaxKeyBytes || st.Common > st.Deficit || !st.Leases.Valid() {
			d.fail()
			return nil
		}
		if r := rules[by]; r != nil {
			st.Name = r.name
			st.Limit = r.limit
			st.Version = r.version
		} else {
			st.Gone = true
		}
		states = append(states, st)
	}
	return states
}
