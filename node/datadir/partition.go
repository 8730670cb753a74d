package datadir

import (
	"encoding/binary"
	"slices"
	"time"

	"github.com/tokenring/tokenring/bucket"
	"github.com/tokenring/tokenring/node/ownership"
	"github.com/tokenring/tokenring/ring"
)

// A Partition is what a node has of one partition of all keys.
type Partition struct {
	Number  int
	Last    ownership.Epoch   // the newest epoch that the node has heard of
	Version ownership.Version // how much the buckets have; the zero Version if there are none
	Buckets []bucket.State
	Age     time.Duration // how long ago it was written; only ReadBuckets sets it
	Saved   int64         // when it was written, by the clock of Head.Now; only ReadBuckets sets it
	Changes bool          // it is from the log, and has to be merged with what came before
}

// A rule is a limit as a bucket refers to it.
type rule struct {
	name    string
	limit   bucket.Limit
	version uint64
}

// An encoder writes the bodies of partitions. It is used again for each of them, and so is its memory.
type encoder struct {
	body, rules, buckets  []byte
	known                 map[rule]uint64 // positions of the rules in the table
	last                  rule            // of the previous bucket; most have the same as the one before
	at                    uint64          // position of last
	others                otherEncoder
	ledgers, otherLedgers ledgerEncoder
	tiers                 tiersEncoder
}

func newEncoder() *encoder {
	return &encoder{known: map[rule]uint64{}, others: otherEncoder{known: map[rule]uint64{}}, tiers: tiersEncoder{known: map[bucket.Tiers]uint64{}}}
}

// partition returns the body of a partition whose buckets are as they were some time after the head's.
func (e *encoder) partition(p *Partition, after time.Duration) []byte {
	e.rules, e.buckets = e.rules[:0], e.buckets[:0]
	clear(e.known)
	e.others.reset()
	e.ledgers.reset()
	e.otherLedgers.reset()
	e.tiers.reset()
	count := uint64(0)
	for i := range p.Buckets {
		switch st := &p.Buckets[i]; {
		case st.Empty():
		case st.Limit.IsQuota() || st.Limit.HasLeases():
			e.others.bucket(st)
			e.otherLedgers.bucket(st)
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
	e.body = e.tiers.append(append(append(e.others.append(b), e.ledgers.body...), e.otherLedgers.body...))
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

func (f *fields) epoch() ownership.Epoch {
	return ownership.Epoch{Counter: f.number(), Boot: f.number()}
}

// readPartition reads the body of a partition from a file that was begun age ago. It returns nil if the body
// makes no sense, which no correct program writes.
func readPartition(body []byte, age time.Duration) *Partition {
	f := &fields{rest: body}
	p := &Partition{Number: int(min(f.signed(), ring.Partitions)), Last: f.epoch()}
	p.Version = ownership.Version{Complete: f.number() != 0, Epoch: f.epoch(), Seq: f.number()}
	p.Saved = f.signed() // the caller adds the time of the file
	age = max(0, age-time.Duration(p.Saved))
	rules := make([]rule, f.count(5))
	for i := range rules {
		rules[i] = f.rule()
	}
	p.Buckets, p.Age = make([]bucket.State, f.count(3)), age
	for i := range p.Buckets {
		p.Buckets[i] = f.bucket(rules)
	}
	others := f.others()
	if len(f.rest) > 0 { // not in files of earlier releases
		f.ledgers(p.Buckets)
		f.ledgers(others)
	}
	if len(f.rest) > 0 {
		f.tiers(others)
	}
	p.Buckets = append(p.Buckets, others...)
	for i := range p.Buckets {
		p.Buckets[i] = p.Buckets[i].After(age) // only now, since the depth of a debt depends on the options
	}
	// A bucket that is full again needs no memory.
	p.Buckets = slices.DeleteFunc(p.Buckets, func(st bucket.State) bool { return st.Empty() })
	if f.bad || p.Number >= ring.Partitions {
		return nil
	}
	return p
}

func (f *fields) rule() rule {
	name := f.text()
	tokens := f.signed()
	per := f.signed()
	burst := f.signed()
	l, err := bucket.NewLimit(tokens, time.Duration(per), burst)
	if err != nil {
		f.fail()
	}
	return rule{name, l, f.number()}
}

func (f *fields) bucket(rules []rule) bucket.State {
	by, key := f.number(), f.text()
	st := bucket.State{Key: key, Deficit: f.signed()}
	if by%2 == 1 {
		st.Common = f.signed()
	}
	if by/2 >= uint64(len(rules)) || len(key) > bucket.MaxKeyBytes || st.Common > st.Deficit {
		f.fail()
		return bucket.State{}
	}
	r := rules[by/2]
	st.Name = r.name
	st.Limit = r.limit
	st.Version = r.version
	return st
}
