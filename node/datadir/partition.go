package datadir

import (
	"encoding/binary"
	"slices"
	"time"

	"github.com/tokenring/tokenring/bucket"
	"github.com/tokenring/tokenring/node/ownership"
	"github.com/tokenring/tokenring/ring"
)

// A Partition is a node's stored state for one partition (shard) of the key space.
type Partition struct {
	Number  int
	Last    ownership.Epoch   // the newest ownership epoch that the node knows of
	Version ownership.Version // how up to date the buckets are; the zero Version if there are none
	Buckets []bucket.State
	Age     time.Duration // how long ago it was written; only ReadBuckets sets it
	Saved   int64         // when it was written, by the clock of Head.Now; only ReadBuckets sets it
	Changes bool          // it is from the change log, and must be merged into the partition's earlier records
}

// A rule is a limit with its name and version. A partition record lists each rule once, and buckets refer to it by index.
type rule struct {
	name    string
	limit   bucket.Limit
	version uint64
}

// An encoder encodes the bodies of partition records, and reuses its buffers between them.
type encoder struct {
	body, rules, buckets    []byte
	known                   map[rule]uint64 // positions of the rules in the table
	last                    rule            // the rule of the previous bucket, cached since most buckets repeat it
	at                      uint64          // index of that rule in the table
	nonRates                nonRateEncoder
	ledgers, nonRateLedgers ledgerEncoder
	tiers                   tiersEncoder
}

func newEncoder() *encoder {
	return &encoder{
		known:    map[rule]uint64{},
		nonRates: nonRateEncoder{known: map[rule]uint64{}},
		tiers:    tiersEncoder{known: map[bucket.Tiers]uint64{}},
	}
}

// partition encodes p. After is the time between the preceding time record and the capture of p's buckets. The result is valid
// until the next call.
func (e *encoder) partition(p *Partition, after time.Duration) []byte {
	e.rules, e.buckets = e.rules[:0], e.buckets[:0]
	clear(e.known)
	e.nonRates.reset()
	e.ledgers.reset()
	e.nonRateLedgers.reset()
	e.tiers.reset()
	count := uint64(0)
	for i := range p.Buckets {
		switch st := &p.Buckets[i]; {
		case st.Empty():
		case st.Limit.IsQuota() || st.Limit.HasLeases():
			e.nonRates.bucket(st)
			e.nonRateLedgers.bucket(st)
			e.tiers.bucket(st)
		default:
			e.bucket(st)
			e.ledgers.bucket(st)
			count++
		}
	}
	b := binary.AppendUvarint(e.body[:0], uint64(p.Number))
	b = appendEpoch(b, p.Last)
	complete := uint64(0)
	if p.Version.Complete {
		complete = 1
	}
	b = appendEpoch(binary.AppendUvarint(b, complete), p.Version.Epoch)
	b = binary.AppendUvarint(b, p.Version.Seq)
	b = binary.AppendUvarint(b, uint64(after))
	b = append(binary.AppendUvarint(b, uint64(len(e.known))), e.rules...)
	b = append(binary.AppendUvarint(b, count), e.buckets...)
	e.body = e.tiers.append(append(append(e.nonRates.append(b), e.ledgers.body...), e.nonRateLedgers.body...))
	return e.body
}

func (e *encoder) bucket(st *bucket.State) {
	if r := (rule{st.Name, st.Limit, st.Version}); r != e.last || len(e.known) == 0 {
		e.last, e.at = r, e.position(r)
	}
	by := 2 * e.at
	if st.Common > 0 {
		by++
	}
	b := appendText(binary.AppendUvarint(e.buckets, by), st.Key)
	b = binary.AppendUvarint(b, uint64(st.Deficit))
	if st.Common > 0 {
		b = binary.AppendUvarint(b, uint64(st.Common))
	}
	e.buckets = b
}

func (e *encoder) position(r rule) uint64 {
	at, ok := e.known[r]
	if !ok {
		at = uint64(len(e.known))
		e.known[r] = at
		tokens, per := r.limit.Rate()
		b := appendText(e.rules, r.name)
		for _, n := range [...]uint64{uint64(tokens), uint64(per), uint64(r.limit.Burst()), r.version} {
			b = binary.AppendUvarint(b, n)
		}
		e.rules = b
	}
	return at
}

func appendEpoch(b []byte, e ownership.Epoch) []byte {
	return binary.AppendUvarint(binary.AppendUvarint(b, e.Counter), e.Boot)
}

func (d *decoder) epoch() ownership.Epoch {
	return ownership.Epoch{Counter: d.uvarint(), Boot: d.uvarint()}
}

// readPartition decodes a partition record, and refills its buckets. Age is the time since the preceding time record. It
// returns nil if the body is malformed.
func readPartition(body []byte, age time.Duration) *Partition {
	f := &decoder{rest: body}
	p := &Partition{Number: int(min(f.nonNegative(), ring.Partitions)), Last: f.epoch()}
	p.Version = ownership.Version{Complete: f.uvarint() != 0, Epoch: f.epoch(), Seq: f.uvarint()}
	p.Saved = f.nonNegative() // relative to the preceding time record, whose timestamp the caller adds
	age = max(0, age-time.Duration(p.Saved))
	rules := make([]rule, f.count(5))
	for i := range rules {
		rules[i] = f.rule()
	}
	p.Buckets, p.Age = make([]bucket.State, f.count(3)), age
	for i := range p.Buckets {
		p.Buckets[i] = f.bucket(rules)
	}
	others := f.nonRateBuckets()
	if len(f.rest) > 0 { // records of earlier releases end here
		f.ledgers(p.Buckets)
		f.ledgers(others)
	}
	if len(f.rest) > 0 {
		f.tiers(others)
	}
	p.Buckets = append(p.Buckets, others...)
	for i := range p.Buckets {
		// Refill only now: that needs the limit's options, which bound a bucket's debt and are stored after all buckets.
		p.Buckets[i] = p.Buckets[i].After(age)
	}
	// A bucket that is full again needs no memory.
	p.Buckets = slices.DeleteFunc(p.Buckets, func(st bucket.State) bool { return st.Empty() })
	if f.bad || p.Number >= ring.Partitions {
		return nil
	}
	return p
}

func (d *decoder) rule() rule {
	name := d.text()
	tokens := d.nonNegative()
	per := d.nonNegative()
	burst := d.nonNegative()
	l, err := bucket.NewLimit(tokens, time.Duration(per), burst)
	if err != nil {
		d.fail()
	}
	return rule{name, l, d.uvarint()}
}

func (d *decoder) bucket(rules []rule) bucket.State {
	by, key := d.uvarint(), d.text()
	st := bucket.State{Key: key, Deficit: d.nonNegative()}
	if by%2 == 1 {
		st.Common = d.nonNegative()
	}
	if by/2 >= uint64(len(rules)) || len(key) > bucket.MaxKeyBytes || st.Common > st.Deficit {
		d.fail()
		return bucket.State{}
	}
	r := rules[by/2]
	st.Name = r.name
	st.Limit = r.limit
	st.Version = r.version
	return st
}
