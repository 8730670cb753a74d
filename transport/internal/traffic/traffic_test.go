package traffic

import (
	"context"
	"errors"
	"fmt"
	"math"
	"math/rand/v2"
	"slices"
	"strconv"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/tokenring/tokenring/bucket"
	"github.com/tokenring/tokenring/node"
	"github.com/tokenring/tokenring/node/limits"
	"github.com/tokenring/tokenring/node/members"
	"github.com/tokenring/tokenring/test/support/alloc"
	"github.com/tokenring/tokenring/test/support/long"
	"github.com/tokenring/tokenring/test/support/testseed"
	"github.com/tokenring/tokenring/transport/internal/survey"
)

// A cluster has samplers that reach each other without a network. It needs a synctest bubble.
type cluster struct {
	t        *testing.T
	nodes    []*Sampler
	surveys  []*survey.Cluster
	stalled  map[uint64]bool // by boot
	requests []sent
	limit    bucket.Limit
}

type sent struct {
	at  int64 // Unix milliseconds
	key int
}

func newCluster(t *testing.T, bytes ...int64) *cluster {
	c := &cluster{t: t, stalled: map[uint64]bool{}}
	for i, bytes := range bytes {
		c.surveys = append(c.surveys, survey.New(fmt.Sprint("node-", i), uint64(i+1), c))
		c.nodes = append(c.nodes, New(bytes, c.surveys[i], func(string) bucket.Limit { return c.limit }))
		go c.nodes[i].Run(t.Context())
	}
	c.setMembers(len(bytes))
	return c
}

func (c *cluster) setMembers(count int) {
	for i, s := range c.surveys[:count] {
		var view members.View
		for j := range count {
			at := (i + j) % count
			view = append(view, members.Member{ID: fmt.Sprint("node-", at), Boot: uint64(at + 1), State: members.Active, Self: j == 0})
		}
		s.SetView(view)
	}
}

func (c *cluster) Query(_ context.Context, of members.Member, request []byte) ([]byte, error) {
	if c.stalled[of.Boot] {
		return nil, errors.New("stalled")
	}
	return c.surveys[of.Boot-1].Serve(request)
}

func check(s *Sampler, limit string, key int, cost int64) {
	s.Answered([]node.Check{{Cost: cost}}, []node.Answer{{Limit: limit, Key: strconv.Itoa(key)}})
}

// send spreads checks over the nodes, so many in each step.
func (c *cluster) send(r *rand.Rand, steps int, step time.Duration, each int, key func() int) {
	for range steps {
		for range each {
			k := key()
			c.requests = append(c.requests, sent{time.Now().UnixMilli(), k})
			check(c.nodes[r.IntN(len(c.nodes))], "api", k, 1)
		}
		time.Sleep(step)
	}
}

func (c *cluster) suggest(limit string, own *Candidate) Suggestion {
	s, err := c.nodes[0].Suggest(c.t.Context(), limit, own)
	if err != nil {
		c.t.Fatal(err)
	}
	return s
}

// replay returns the shares that a token bucket denies of all requests from a time on.
func (c *cluster) replay(from time.Time, rate string, burst int64) (keys, requests float64) {
	count, per, err := limits.ParseRate(rate)
	if err != nil {
		c.t.Fatal(err)
	}
	type state struct {
		tokens float64
		at     int64
		denied bool
	}
	all, total := map[int]*state{}, 0.0
	for _, r := range c.requests {
		if r.at < from.UnixMilli() {
			continue
		}
		b := all[r.key]
		if total++; b == nil {
			b = &state{tokens: float64(burst), at: r.at}
			all[r.key] = b
		}
		b.tokens, b.at = min(float64(burst), b.tokens+float64((r.at-b.at)*count)/float64(per.Milliseconds())), r.at
		if b.tokens > 1-1e-9 {
			b.tokens--
			continue
		}
		if requests++; !b.denied {
			keys, b.denied = keys+1, true
		}
	}
	return keys / float64(len(all)), requests / total
}

func (c *cluster) expectPredictions(s Suggestion, units int) {
	c.t.Helper()
	for _, p := range s.Peaks[:units] {
		worst := 0.0
		if len(p.Candidates) < 2 {
			c.t.Errorf("per %s: candidates %+v, %s", p.Per, p.Candidates, p.Note)
		}
		for _, candidate := range p.Candidates {
			keys, requests := c.replay(p.From, candidate.Rate, candidate.Burst)
			off := max(math.Abs(keys-candidate.KeysDenied), math.Abs(requests-candidate.RequestsDenied))
			if worst = max(worst, off); off > 0.02 {
				c.t.Errorf("%+v: it denies %.4f of the keys and %.4f of the requests", candidate, keys, requests)
			}
		}
		c.t.Logf("per %s: %d checks in %v, %d of %d keys sampled, off by at most %.2f points", p.Per, p.Checks, time.Since(p.From).Round(time.Second), p.SampledKeys, p.Keys, 100*worst)
	}
}

func zipf(r *rand.Rand, exponent, offset float64) func() int {
	z := rand.NewZipf(r, exponent, offset, 100_000-1)
	base := r.IntN(1 << 30) // so that each seed has other hashes
	return func() int { return base + int(z.Uint64()) }
}

// The traffic is several times as much as the sample can hold.
func TestPredictions(t *testing.T) {
	long.Only(t)
	alloc.SkipUnderRace(t)
	for name, traffic := range map[string]func(*cluster, *rand.Rand) (units int){
		"heavy tail": func(c *cluster, r *rand.Rand) int {
			c.send(r, 15_000, 10*time.Millisecond, 100, zipf(r, 1.05, 1))
			return 2
		},
		"too fast for the lanes": func(c *cluster, r *rand.Rand) int {
			next := zipf(r, 1.05, 3)
			c.send(r, 2000, time.Millisecond, 300, next)
			time.Sleep(time.Minute)
			return 2
		},
		"many busy keys for hours": func(c *cluster, r *rand.Rand) int {
			c.send(r, 150_000, 50*time.Millisecond, 10, zipf(r, 1.2, 50))
			return 3
		},
		"bursts, and a busy key that comes late": func(c *cluster, r *rand.Rand) int {
			next, key, left := zipf(r, 1.05, 10), 0, 0
			inBursts := func() int {
				if left--; left < 0 {
					key, left = next(), r.IntN(8)
				}
				return key
			}
			c.send(r, 12_000, 10*time.Millisecond, 100, inBursts)
			c.send(r, 3000, 10*time.Millisecond, 100, func() int { return []int{-1, inBursts()}[r.IntN(2)] })
			return 2
		},
	} {
		t.Run(name, func(t *testing.T) {
			r := testseed.Rand(t)
			synctest.Test(t, func(t *testing.T) {
				c := newCluster(t, MaxBytes, MaxBytes, MaxBytes/2) // so their thresholds differ
				units := traffic(c, r)
				s := c.suggest("api", nil)
				if s.Peaks[1].Exact || !s.Complete || !s.Enough {
					t.Errorf("%+v, expected a complete estimate", s)
				}
				c.expectPredictions(s, units)
			})
		})
	}
}

func TestLittleTrafficIsExact(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newCluster(t, MaxBytes, MaxBytes)
		if s := c.suggest("api", nil); s.Enough || !strings.HasPrefix(s.Peaks[0].Note, "too little traffic") {
			t.Errorf("without traffic: %+v", s)
		}
		// In each of two seconds, key n asks n times for 2 tokens.
		for range 2 {
			for key := 1; key <= 100; key++ {
				for i := range key {
					check(c.nodes[i%2], "api", key, 2)
				}
			}
			check(c.nodes[0], "api", 1, 0) // a peek
			check(c.nodes[0], "other", 1, 500)
			time.Sleep(5 * time.Second)
		}
		s := c.suggest("api", NewCandidate("180/s", 180, time.Second, 180))
		second, minute := s.Peaks[0], s.Peaks[1]
		if got := fmt.Sprint(second.Exact, second.Checks, second.Keys, second.P50, second.P90, second.P99, second.Max, minute.P50, minute.Max); got != "true 10100 100 100 180 198 200 200 400" {
			t.Errorf("the distribution is %s", got)
		}
		if want := []Bin{{2, 2, 1}, {3, 5, 1}, {6, 10, 3}, {11, 20, 5}, {21, 50, 15}, {51, 100, 25}, {101, 200, 50}}; !slices.Equal(second.Histogram, want) {
			t.Errorf("the histogram is %v, expected %v", second.Histogram, want)
		}
		if own := second.Candidates[len(second.Candidates)-1]; !own.Own || own.KeysDenied != 0.1 || math.Round(own.RequestsDenied*10100) != 110 {
			t.Errorf("%+v, expected that it denies 10 keys and 110 requests", own)
		}
		if len(minute.Candidates) > 0 || !strings.Contains(minute.Note, "less than one minute") {
			t.Errorf("after 10 seconds: %+v", minute)
		}
		if s := c.suggest("other", nil); s.Enough || !strings.HasSuffix(s.Peaks[2].Note, "found 2 by 1") {
			t.Errorf("with two checks: %+v", s)
		}
		time.Sleep(25 * time.Hour)
		if s := c.suggest("api", nil); s.Peaks[2].Checks > 0 || len(c.nodes[0].history.limits) > 0 {
			t.Errorf("after a day: %+v", s)
		}
	})
}

func TestBannedKeysAreNotSampled(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newCluster(t, MaxBytes)
		for i := range 2000 {
			check(c.nodes[0], "api", i%100, 1)
			c.nodes[0].Answered([]node.Check{{Cost: 1}}, []node.Answer{{Limit: "api", Key: "mallory", BannedFor: time.Hour}})
		}
		if checks := c.suggest("api", nil).Peaks[0].Checks; checks != 2000 {
			t.Errorf("the sample has %d checks, expected only those of other keys", checks)
		}
	})
}

func TestMissingNodes(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newCluster(t, MaxBytes, MaxBytes, MaxBytes)
		for i := range 3000 {
			check(c.nodes[i%3], "api", i%100, 1)
		}
		c.stalled[3] = true
		if s := c.suggest("api", nil); s.Complete || len(s.Missing) != 1 || s.Missing[0].Node != "node-2" {
			t.Errorf("with a stalled node: %+v", s)
		}
		time.Sleep(3 * time.Second)
		c.setMembers(2)
		s := c.suggest("api", nil)
		if s.Complete || len(s.Missing) != 1 || s.Missing[0].Node != "node-2" || !strings.Contains(s.Missing[0].Why, "left or restarted") {
			t.Errorf("two thirds of each key's checks count as its traffic: %+v", s)
		}
		for _, p := range s.Peaks {
			if p.Checks != 2000 {
				t.Errorf("%d checks per %s, expected those of the other nodes", p.Checks, p.Per)
			}
		}
		// Once the time before the departure matters little, the rest is a complete sample.
		time.Sleep(10 * time.Minute)
		for i := range 20_000 {
			check(c.nodes[i%2], "api", i%100, 1)
		}
		if s := c.suggest("api", nil); s.Peaks[0].Checks != 20_000 || !s.Complete {
			t.Errorf("with ten times the traffic after the departure: %+v", s)
		}
	})
}

func TestMemoryIsBounded(t *testing.T) {
	long.Only(t)
	alloc.SkipUnderRace(t)
	for name, limit := range map[string]func(int) string{
		"one limit":   func(int) string { return "api" },
		"many limits": func(i int) string { return "limit-" + strconv.Itoa(i%500) },
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				before, c := alloc.LiveHeap(), newCluster(t, MaxBytes)
				for i := range 10_000_000 {
					if check(c.nodes[0], limit(i), i, 1); i%20_000 == 0 {
						time.Sleep(time.Second / 2)
					}
					if i%250_000 == 0 {
						synctest.Wait()
						if used := alloc.LiveHeap() - before; used > MaxBytes {
							t.Fatalf("%d bytes after %d keys, expected at most %d", used, i, MaxBytes)
						}
					}
				}
				// The threshold has to fall again, or a flood would spoil the sample for good.
				for i := range 1200 {
					check(c.nodes[0], limit(0), i, 1)
					time.Sleep(time.Second / 10)
				}
				if slots := c.nodes[0].export(request{Limit: limit(0), Cells: 1 << 20}).Slots; slots[len(slots)-1].Threshold > 0 {
					t.Errorf("the threshold is %d two minutes after the flood", slots[len(slots)-1].Threshold)
				}
			})
		})
	}
}
