package peer

import (
	"bytes"
	"math"
	"reflect"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/tokenring/tokenring/bucket"
	"github.com/tokenring/tokenring/node"
	"github.com/tokenring/tokenring/node/ownership"
	"github.com/tokenring/tokenring/node/replication"
	peerv1 "github.com/tokenring/tokenring/proto/peer/v1"
	"github.com/tokenring/tokenring/ring"
	"github.com/tokenring/tokenring/test/support/alloc"
	"github.com/tokenring/tokenring/transport/codec"
	"github.com/tokenring/tokenring/transport/frame"
)

// encode encodes a message as nodes do. Unlike the protobuf library, it does not check that strings are valid
// UTF-8.
func encode(tb testing.TB, m interface{ MarshalVT() ([]byte, error) }) []byte {
	tb.Helper()
	data, err := m.MarshalVT()
	if err != nil {
		tb.Fatal(err)
	}
	return data
}

// A note that can be read is within the bounds of this package, and does not change when it is sent on.
func FuzzNote(f *testing.F) {
	for _, n := range notes(f) {
		f.Add(encode(f, noteToWire(n)))
	}
	f.Add(encode(f, noteToWire(replication.Note{Message: ownership.Announce{Members: []ownership.Member{{Boot: 1, ID: "\x80", Addr: "a:1"}}}})))
	f.Fuzz(func(t *testing.T, data []byte) {
		var w peerv1.Note
		if codec.Decode(data, &w) != nil {
			return
		}
		n, err := noteFromWire(&w)
		if err != nil {
			return
		}
		for _, c := range n.Chunks {
			if c.Epoch.Counter > maxCounter || c.Kind > replication.Based {
				t.Errorf("a chunk of kind %d and epoch %v", c.Kind, c.Epoch)
			}
			for i := range c.States {
				s := &c.States[i]
				if s.Deficit < 0 || s.Common < 0 || s.Common > s.Deficit || len(s.Name) > maxName || len(s.Key) > bucket.MaxKeyBytes {
					t.Errorf("bucket %+v", s)
				}
			}
		}
		var again peerv1.Note
		if err := codec.Decode(encode(t, noteToWire(n)), &again); err != nil {
			t.Fatal(err)
		}
		if got, err := noteFromWire(&again); err != nil || !reflect.DeepEqual(got, n) {
			t.Errorf("%+v arrived as %+v (%v)", n, got, err)
		}
	})
}

// Checks that can be read are within the bounds of this package, and do not change when they are sent on.
func FuzzChecks(f *testing.F) {
	api, login := limit(f, 100, time.Minute, 20), limit(f, 0, 0, 1<<60)
	take := func(name, key string, l bucket.Limit, cost int64) bucket.Take {
		return bucket.Take{Name: name, Key: key, Limit: l, Cost: cost}
	}
	charged := take("api", "203.0.113.9", api, 3)
	charged.Charge, charged.Version = true, math.MaxUint64
	for _, questions := range [][]checkRequest{
		{},
		{{seq: 1, timeout: time.Second, take: take("api", "203.0.113.9", api, 1)}},
		{
			{seq: 2, timeout: time.Hour, take: take("api", "a", api, -1)},
			{seq: 3, timeout: time.Microsecond, take: take("login", "b\x00\xff", login, bucket.MaxCost)},
			{seq: math.MaxUint64, timeout: time.Second, take: charged},
			{seq: 4, take: take("api", "late", api, bucket.Reset)},
		},
		linkedQuestions(f),
	} {
		f.Add(encode(f, checksToWire(questions)))
	}
	f.Fuzz(func(t *testing.T, data []byte) {
		var w peerv1.Checks
		if codec.Decode(data, &w) != nil {
			return
		}
		all, wrong, err := checksFromWire(&w, nil, nil)
		if err != nil {
			return
		}
		var good []checkRequest
		for i, q := range all {
			if wrong[i] != nil {
				continue
			}
			good = append(good, q)
			c := q.take.Cost
			badCost := (c > bucket.MaxCost || c < -bucket.MaxCost) && c != bucket.Reset && c != bucket.Unlock
			badPause := q.take.Pause < 0 || q.take.Pause > bucket.LongestWait || q.take.Pause > 0 && q.take.Wanted() != 0
			badPartition := q.take.Partition < 0 || q.take.Partition >= ring.Partitions
			if len(q.take.Name) > maxName || len(q.take.Key) > bucket.MaxKeyBytes || badCost || badPause || badPartition {
				t.Errorf("take %+v", q.take)
			}
		}
		var again peerv1.Checks
		if err := codec.Decode(encode(t, checksToWire(good)), &again); err != nil {
			t.Fatal(err)
		}
		got, wrong, err := checksFromWire(&again, nil, nil)
		if err != nil || !slices.Equal(got, good) || slices.ContainsFunc(wrong, func(err error) bool { return err != nil }) {
			t.Errorf("%+v arrived as %+v (%v, %v)", good, got, wrong, err)
		}
	})
}

// Outcomes that can be read have values that a bucket can return, and do not change when they are sent on.
func FuzzOutcomes(f *testing.F) {
	answers := newOutcomes()
	answers.add(1, &bucket.Outcome{Decision: bucket.Decision{Allowed: true, Burst: 20, Remaining: 19, ResetAfter: time.Second}})
	answers.add(math.MaxUint64, &bucket.Outcome{Decision: bucket.Decision{Burst: math.MaxInt64, RetryAfter: bucket.Never, ResetAfter: bucket.Never}})
	answers.add(2, &bucket.Outcome{Err: errExpired})
	answers.add(4, &bucket.Outcome{Decision: bucket.Decision{Allowed: true, Paused: true, Burst: 1, LockedFor: time.Second}, Withheld: true})
	answers.add(3, &bucket.Outcome{Err: &node.MovedError{To: ownership.Epoch{Counter: 3, Boot: 5}}})
	f.Add(encode(f, newOutcomes().wire))
	f.Add(encode(f, answers.wire))
	f.Fuzz(func(t *testing.T, data []byte) {
		var w peerv1.Outcomes
		if codec.Decode(data, &w) != nil {
			return
		}
		all, err := outcomesFromWire(&w, nil)
		if err != nil {
			return
		}
		sent := newOutcomes()
		var decided []checkResponse
		for _, r := range all {
			if r.outcome.Err != nil {
				continue
			}
			if d := r.outcome.Decision; d.Remaining < 0 || d.Remaining > d.Burst || d.RetryAfter < bucket.Never || d.ResetAfter < bucket.Never {
				t.Errorf("decision %+v", d)
			}
			decided = append(decided, r)
			sent.add(r.seq, &r.outcome)
		}
		var again peerv1.Outcomes
		if err := codec.Decode(encode(t, sent.wire), &again); err != nil {
			t.Fatal(err)
		}
		if got, err := outcomesFromWire(&again, nil); err != nil || !slices.Equal(got, decided) {
			t.Errorf("%+v arrived as %+v (%v)", decided, got, err)
		}
	})
}

// reads has a function for each kind of message, which reads it as a node does.
var reads = []func([]byte){
	func(data []byte) { _ = codec.Decode(data, new(peerv1.Hello)) },
	func(data []byte) {
		if w := new(peerv1.Heard); codec.Decode(data, w) == nil {
			_, _ = heardFromWire(w)
		}
	},
	func(data []byte) {
		if w := new(peerv1.Checks); codec.Decode(data, w) == nil {
			_, _, _ = checksFromWire(w, nil, nil)
		}
	},
	func(data []byte) {
		if w := new(peerv1.Outcomes); codec.Decode(data, w) == nil {
			_, _ = outcomesFromWire(w, nil)
		}
	},
	func(data []byte) {
		if w := new(peerv1.Note); codec.Decode(data, w) == nil {
			_, _ = noteFromWire(w)
		}
	},
}

// readBytes is how many bytes may be allocated to read a message of n bytes. Parts count several times,
// because lists are copied when they grow.
func readBytes(n int) int { return 6*n + 5*codec.MaxParts }

// Reading a message never takes more memory than readBytes says. Copies of a message, one behind the other,
// are a valid message too, so the fuzzer only has to find a short part that takes much memory.
func FuzzMemory(f *testing.F) {
	for kind := range reads {
		f.Add(byte(kind), []byte("\x0a\x00"))
	}
	f.Add(byte(4), []byte("\x1a\x00\x22\x00")) // two kinds of notes in turn
	for _, n := range notes(f) {
		f.Add(byte(4), encode(f, noteToWire(n)))
	}
	f.Fuzz(func(t *testing.T, kind byte, data []byte) {
		if len(data) == 0 {
			return
		}
		long := bytes.Repeat(data, max(1, frame.MaxBytes/4/len(data)))
		alloc.Within(t, readBytes(len(long)), "a message", func() { reads[int(kind)%len(reads)](long) })
	})
}

// Messages of the greatest length, whose parts take few bytes each.
func TestManyParts(t *testing.T) {
	repeat := func(s string) []byte { return []byte(strings.Repeat(s, frame.MaxBytes/len(s))) }
	inner := func(tag string, s []byte) []byte {
		return append([]byte(tag+"\xf0\xff\xff\x01"), s[:frame.MaxBytes-16]...)
	}
	for name, c := range map[string]struct {
		kind int
		data []byte
	}{
		"rules in one table":                   {2, inner("\x0a", repeat("\x0a\x00"))},
		"tables of a rule":                     {2, repeat("\x0a\x02\x0a\x00")},
		"numbers in a column":                  {2, inner("\x12", repeat("\x00"))},
		"numbers alone":                        {2, repeat("\x10\x00")},
		"undecided":                            {3, repeat("\x3a\x00")},
		"notes by turns":                       {4, repeat("\x1a\x00\x22\x00")},
		"members":                              {4, inner("\x1a", repeat("\x0a\x00"))},
		"empty buckets":                        {4, manyBuckets(t)},
		"a number that is too large for a tag": {2, append([]byte("\xa8\x80\x80\x80\x80\x01\x00"), repeat("\x0a\x02\x0a\x00")...)},
	} {
		alloc.Within(t, readBytes(len(c.data)), name, func() { reads[c.kind](c.data) })
	}
}

func manyBuckets(t *testing.T) []byte {
	n := frame.MaxBytes / 3
	w := chunksToWire([]replication.Chunk{{States: []bucket.State{{Name: "a", Limit: limit(t, 1, 1, 1)}}}})
	w.Buckets.By, w.Buckets.Sizes, w.Deficits, w.Sizes[0] = make([]uint32, n), make([]uint32, n), make([]uint64, n), uint32(n)
	return encode(t, &peerv1.Note{Kind: &peerv1.Note_Chunks{Chunks: w}})
}
