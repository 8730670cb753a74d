package redisstore

import (
	"context"
	"runtime"
	"slices"
	"strconv"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/tokenring/tokenring/bucket"
	"github.com/tokenring/tokenring/test/support/redistest"
)

func takes(b *testing.B) []bucket.Take {
	all := make([]bucket.Take, 1024)
	for i := range all {
		all[i] = bucket.Take{Name: "api", Key: "user:" + strconv.Itoa(i), Limit: limit(b, 100, time.Minute, 20), Cost: 1}
	}
	return all
}

// One check at a time: this is the latency of a round trip.
func BenchmarkTakeAlone(b *testing.B) {
	s := newStore(b, redistest.Start(b).URL())
	keys := takes(b)
	out := make([]bucket.Outcome, 1)
	i := 0
	for b.Loop() {
		s.Take(b.Context(), keys[i%1024:i%1024+1], out)
		if out[0].Err != nil {
			b.Fatal(out[0].Err)
		}
		i++
	}
}

// 64 concurrent callers, whose checks share round trips.
func BenchmarkTake64Callers(b *testing.B) {
	s := newStore(b, redistest.Start(b).URL())
	keys := takes(b)
	procs := runtime.GOMAXPROCS(0)
	b.SetParallelism((64 + procs - 1) / procs)
	var next atomic.Int64
	b.RunParallel(func(pb *testing.PB) {
		out := make([]bucket.Outcome, 1)
		for pb.Next() {
			i := next.Add(1) % 1024
			s.Take(b.Context(), keys[i:i+1], out)
			if out[0].Err != nil {
				b.Error(out[0].Err)
				return
			}
		}
	})
}

func BenchmarkTakeBatch100(b *testing.B) {
	s := newStore(b, redistest.Start(b).URL())
	keys := takes(b)[:100]
	out := make([]bucket.Outcome, len(keys))
	for b.Loop() {
		s.Take(b.Context(), keys, out)
	}
	b.ReportMetric(float64(b.Elapsed().Nanoseconds())/float64(b.N*len(keys)), "ns/check")
}

// An export of a million keys in pages of 10,000, with the p99 of a caller's checks before and during it.
func BenchmarkUsageOfAMillionKeys(b *testing.B) {
	const keys = 1_000_000
	s := newStore(b, redistest.Start(b).URL())
	useQuota(b, s, "api", keys)
	before := p99During(b, s, func() { time.Sleep(2 * time.Second) })
	b.ResetTimer()
	during := p99During(b, s, func() {
		for range b.N {
			listed := 0
			for cursor, more := "", true; more; more = cursor != "" {
				rows, next, err := s.Usage(b.Context(), bucket.UsageQuery{Name: "api"}, cursor, 10_000)
				if err != nil {
					b.Fatal(err)
				}
				listed, cursor = listed+len(rows), next
			}
			if listed != keys {
				b.Fatalf("listed %d keys, expected %d", listed, keys)
			}
		}
	})
	b.ReportMetric(before, "p99-µs-before")
	b.ReportMetric(during, "p99-µs-during")
}

// p99During sends a check every millisecond while f runs, and returns the p99 of their latency in microseconds.
func p99During(b *testing.B, s *Store, f func()) float64 {
	var took []time.Duration
	var checks sync.WaitGroup
	ctx, stop := context.WithCancel(b.Context())
	defer stop()
	take := takes(b)[0]
	checks.Go(func() {
		for ; len(took) == 0 || ctx.Err() == nil; time.Sleep(time.Millisecond) {
			start := time.Now()
			wantDecided(b, s, take)
			took = append(took, time.Since(start))
		}
	})
	f()
	stop()
	checks.Wait()
	slices.Sort(took)
	return float64(took[len(took)*99/100].Microseconds())
}
