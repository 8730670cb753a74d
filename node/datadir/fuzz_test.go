package datadir

import (
	"bytes"
	"os"
	"reflect"
	"testing"
	"time"

	"github.com/tokenring/tokenring/bucket"
	"github.com/tokenring/tokenring/ring"
)

// FuzzReadBuckets reads arbitrary bytes as a snapshot, and as the body of a record with valid checksums. The result must be
// valid, and survive a round trip.
func FuzzReadBuckets(f *testing.F) {
	d := open(f, newMachine().config(f.TempDir()))
	parts := partitions(f, 4)
	parts[2].Buckets = append(parts[2].Buckets, others(f)...)
	write(f, d, parts)
	file, err := os.ReadFile(d.path("buckets"))
	if err != nil {
		f.Fatal(err)
	}
	f.Add(file)
	f.Add(file[fileHeaderSize:])
	for _, p := range parts {
		f.Add(newEncoder().partition(p, time.Second))
	}
	f.Fuzz(func(t *testing.T, b []byte) {
		s := replayState{now: newMachine().Clock, each: func(p *Partition) { checkPartition(t, p) }}
		r := reader{file: bytes.NewReader(b), size: int64(len(b))}
		if err := r.all(s.record); err != nil {
			t.Fatal(err)
		}
		for kind := range byte(kindEntry + 1) {
			s.record(kind, b)
		}
	})
}

func checkPartition(t *testing.T, p *Partition) {
	t.Helper()
	p.Age, p.Saved = 0, 0 // they are not stored in the partition
	if p.Number < 0 || p.Number >= ring.Partitions {
		t.Fatalf("partition %d", p.Number)
	}
	for _, st := range p.Buckets {
		_, per := st.Limit.Rate()
		if most := 2 * st.Limit.Burst() * int64(per); st.Empty() || st.Deficit > most && !st.Limit.IsQuota() || st.Common > st.Deficit ||
			len(st.Key) > bucket.MaxKeyBytes {
			t.Fatalf("%+v", st)
		}
	}
	again := readPartition(newEncoder().partition(p, 0), 0)
	if !reflect.DeepEqual(again, p) {
		t.Fatalf("%+v came back as %+v", p, again)
	}
}
