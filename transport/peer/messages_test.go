package peer

import (
	"reflect"
	"strings"
	"testing"
	"time"

	"google.golang.org/protobuf/proto"

	"github.com/tokenring/tokenring/bucket"
	"github.com/tokenring/tokenring/node/ownership"
	"github.com/tokenring/tokenring/node/replication"
	peerv1 "github.com/tokenring/tokenring/proto/peer/v1"
	"github.com/tokenring/tokenring/ring"
)

// notes returns a note of every kind.
func notes(t testing.TB) []replication.Note {
	e := func(c, b uint64) ownership.Epoch { return ownership.Epoch{Counter: c, Boot: b} }
	members := []ownership.Member{{Boot: 1, ID: "a", Addr: "127.0.0.1:1", State: ownership.Active}, {Boot: 1<<64 - 1, ID: "b", State: ownership.Leaving}}
	held := []ownership.Holding{{Partition: 0, Epoch: e(3, 1)}, {Partition: ring.Partitions - 1, Epoch: e(maxCounter, 1<<64-1)}, {Partition: 7, Epoch: e(4, 1)}}
	last := make([]ownership.Epoch, ring.Partitions)
	last[5], last[ring.Partitions-1] = e(9, 2), e(1, 1)
	messages := []ownership.Message{
		ownership.Hello{Members: members, Held: held, Last: last},
		ownership.Announce{Members: members, Held: held},
		ownership.Beat{}, ownership.Goodbye{}, ownership.Goodbye{Unfinished: true},
		ownership.Handover{Members: members, Parts: held, From: []ownership.Epoch{e(1, 5), e(2, 6), e(3, 5)}},
		ownership.Accepted{Parts: held}, ownership.Refused{Parts: held},
		ownership.Ask{Claim: 9, Members: members, Parts: held},
		ownership.Answer{Claim: 9, Members: members, Parts: []ownership.Verdict{
			{Partition: 3, Yes: true, Last: e(1, 2), Copy: ownership.Version{Complete: true, Epoch: e(1, 2), Seq: 7}}, {Partition: 4},
		}},
		ownership.Fetch{Claim: 9, Parts: []int{0, ring.Partitions - 1}},
		ownership.Drop{Parts: held, Replica: 1<<63 + 7},
	}
	var all []replication.Note
	for _, m := range messages {
		all = append(all, replication.Note{Message: m})
	}
	slow, fast := limit(t, 100, time.Minute, 20), limit(t, 0, 0, 1<<60)
	return append(all, replication.Note{Chunks: []replication.Chunk{
		{Partition: 3, Epoch: e(1, 2), Seq: 9, Start: true, States: []bucket.State{
			{Name: "api", Key: "k\x00\xff", Limit: slow, Version: 1<<64 - 1, Deficit: 1},
			{Name: "login", Key: "k", Limit: fast, Deficit: 1 << 61},
			{Name: "api", Key: "", Limit: slow, Version: 1<<64 - 1, Deficit: 5},
			{Name: "api", Key: "gone", Limit: limit(t, 0, 0, 0), Gone: true},
		}},
		{Kind: replication.Merged, Partition: 4, End: true, Number: 3, States: []bucket.State{}},
		{Kind: replication.Based, Partition: 4, Start: true, States: []bucket.State{}},
	}}, replication.Note{Chunks: []replication.Chunk{
		{Kind: replication.Merged, Partition: 4, Number: 3, States: []bucket.State{{Name: "api", Key: "all its own", Limit: slow, Deficit: 2}}},
		{Kind: replication.Merged, Partition: 5, End: true, Fork: e(1, 3), States: []bucket.State{{Name: "api", Key: "k", Limit: slow, Deficit: 2, Common: 1}}},
		{Partition: 6, End: true, InOrder: true, States: []bucket.State{}},
	}}, replication.Note{Steps: &bucket.Steps{Seq: 1<<64 - 1, All: []bucket.Step{
		bucket.NewStep(ring.Partitions-1, bucket.MaxPosition, bucket.Leveled, 1<<62),
		bucket.NewStep(0, 0, bucket.Put, 1), bucket.NewStep(3, 1, bucket.Removed, 0), bucket.NewStep(3, 0, bucket.Ended, 0),
	}, Put: []bucket.State{{Name: "api", Key: "k", Limit: slow, Version: 3}}}})
}

func TestNotesRoundTrip(t *testing.T) {
	for _, want := range notes(t) {
		data, err := proto.Marshal(noteToWire(want))
		if err != nil {
			t.Fatal(err)
		}
		var w peerv1.Note
		if err := proto.Unmarshal(data, &w); err != nil {
			t.Fatal(err)
		}
		got, err := noteFromWire(&w)
		if err != nil || !reflect.DeepEqual(got, want) {
			t.Errorf("%T arrived as %+v, was sent as %+v (%v)", want.Message, got, want, err)
		}
	}
}

// A note that no correct node sends ends the stream with an error instead of doing harm.
func TestBadNotes(t *testing.T) {
	parts := func(h *peerv1.Holdings) *peerv1.Note {
		return &peerv1.Note{Kind: &peerv1.Note_Accepted{Accepted: h}}
	}
	chunk := func(change func(*peerv1.Chunks)) *peerv1.Note {
		w := chunksToWire([]replication.Chunk{{States: []bucket.State{{Name: "a", Key: "k", Limit: limit(t, 1, 1, 1), Deficit: 1}}}})
		change(w)
		return &peerv1.Note{Kind: &peerv1.Note_Chunks{Chunks: w}}
	}
	steps := func(change func(*peerv1.Steps)) *peerv1.Note {
		w := stepsToWire(&bucket.Steps{All: []bucket.Step{bucket.NewStep(1, 2, bucket.Put, 3)}, Put: []bucket.State{{Name: "a", Key: "k", Limit: limit(t, 1, 1, 1)}}})
		change(w)
		return &peerv1.Note{Kind: &peerv1.Note_Steps{Steps: w}}
	}
	for _, good := range []*peerv1.Note{chunk(func(*peerv1.Chunks) {}), steps(func(*peerv1.Steps) {})} {
		if _, err := noteFromWire(good); err != nil {
			t.Fatalf("a good note: %v", err)
		}
	}
	bad := map[string]*peerv1.Note{
		"nothing":       {},
		"no chunk":      {Kind: &peerv1.Note_Chunks{Chunks: &peerv1.Chunks{}}},
		"partition":     parts(&peerv1.Holdings{Partitions: []uint32{ring.Partitions}, Counters: []uint64{1}, Boots: []uint32{0}, Table: []uint64{1}}),
		"columns":       parts(&peerv1.Holdings{Partitions: []uint32{1, 2}, Counters: []uint64{1}, Boots: []uint32{0}, Table: []uint64{1}}),
		"table":         parts(&peerv1.Holdings{Partitions: []uint32{1}, Counters: []uint64{1}, Boots: []uint32{1}, Table: []uint64{1}}),
		"member":        {Kind: &peerv1.Note_Announce{Announce: &peerv1.Announce{Members: []*peerv1.Member{{Id: "a"}}}}},
		"long id":       {Kind: &peerv1.Note_Announce{Announce: &peerv1.Announce{Members: []*peerv1.Member{{Boot: 1, Id: strings.Repeat("a", maxName+1)}}}}},
		"long address":  {Kind: &peerv1.Note_Announce{Announce: &peerv1.Announce{Members: []*peerv1.Member{{Boot: 1, Id: "a", Addr: strings.Repeat("a", maxAddr+1)}}}}},
		"from":          {Kind: &peerv1.Note_Handover{Handover: &peerv1.Handover{Parts: holdingsToWire([]ownership.Holding{{Partition: 1}})}}},
		"answer":        {Kind: &peerv1.Note_Answer{Answer: &peerv1.Answer{Last: holdingsToWire([]ownership.Holding{{Partition: 1}})}}},
		"fetch":         {Kind: &peerv1.Note_Fetch{Fetch: &peerv1.Fetch{Partitions: []uint32{1 << 31}}}},
		"chunk":         chunk(func(w *peerv1.Chunks) { w.Parts.Partitions[0] = ring.Partitions }),
		"kind":          chunk(func(w *peerv1.Chunks) { w.Kinds[0] = 4 }),
		"chunk columns": chunk(func(w *peerv1.Chunks) { w.Deficits = nil }),
		"rule":          chunk(func(w *peerv1.Chunks) { w.Buckets.By[0] = 1 }),
		"chunk numbers": chunk(func(w *peerv1.Chunks) { w.Numbers = nil }),
		"few buckets":   chunk(func(w *peerv1.Chunks) { w.Sizes[0] = 0 }),
		"many buckets":  chunk(func(w *peerv1.Chunks) { w.Sizes[0] = 2 }),
		"limit":         chunk(func(w *peerv1.Chunks) { w.Buckets.Rules[0].Burst = 1 << 63 }),
		"no such limit": chunk(func(w *peerv1.Chunks) { w.Buckets.Rules[0].Per = 0 }),
		"key": chunk(func(w *peerv1.Chunks) {
			w.Buckets.Keys, w.Buckets.Sizes = make([]byte, bucket.MaxKeyBytes+1), []uint32{bucket.MaxKeyBytes + 1}
		}),
		"deficit":        chunk(func(w *peerv1.Chunks) { w.Deficits[0] = 1 << 63 }),
		"common":         chunk(func(w *peerv1.Chunks) { w.Commons = []uint64{2} }),
		"common columns": chunk(func(w *peerv1.Chunks) { w.Commons = []uint64{1, 1} }),
		"forks":          chunk(func(w *peerv1.Chunks) { w.Forks = holdingsToWire(make([]ownership.Holding, 2)) }),
		"counter":        parts(&peerv1.Holdings{Partitions: []uint32{1}, Counters: []uint64{maxCounter + 1}, Boots: []uint32{0}, Table: []uint64{1}}),
		"chunk counter":  chunk(func(w *peerv1.Chunks) { w.Parts.Counters[0] = 1<<64 - 1 }),
		"repeated parts": {Kind: &peerv1.Note_Fetch{Fetch: &peerv1.Fetch{Partitions: make([]uint32, maxParts+1)}}},
		"long name":      chunk(func(w *peerv1.Chunks) { w.Buckets.Rules[0].Limit = strings.Repeat("a", maxName+1) }),
		"zero in name":   chunk(func(w *peerv1.Chunks) { w.Buckets.Rules[0].Limit = "a\x00b" }),
		"dropped bucket": chunk(func(w *peerv1.Chunks) { w.Gone = []uint32{1} }),
		"order":          chunk(func(w *peerv1.Chunks) { w.InOrder = []uint32{1} }),
		"step columns":   steps(func(w *peerv1.Steps) { w.Kinds = nil }),
		"step partition": steps(func(w *peerv1.Steps) { w.Partitions[0] = ring.Partitions }),
		"step position":  steps(func(w *peerv1.Steps) { w.Positions[0] = 1 << 31 }),
		"step kind":      steps(func(w *peerv1.Steps) { w.Kinds[0] = 4 }),
		"step deficit":   steps(func(w *peerv1.Steps) { w.Deficits[0] = 1 << 63 }),
		"step bucket":    steps(func(w *peerv1.Steps) { w.Put = nil }),
		"step limit":     steps(func(w *peerv1.Steps) { w.Put.Rules[0].Per = 0 }),
		"step buckets":   steps(func(w *peerv1.Steps) { w.Kinds[0] = 0 }),
		"many steps": steps(func(w *peerv1.Steps) {
			n := maxBuckets + 1
			w.Partitions, w.Positions, w.Kinds, w.Deficits = make([]uint32, n), make([]uint32, n), make([]byte, n), make([]uint64, n)
		}),
	}
	for name, n := range bad {
		if got, err := noteFromWire(n); err == nil {
			t.Errorf("%s: read as %+v", name, got)
		}
	}
}
