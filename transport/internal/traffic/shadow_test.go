package traffic

import (
	"cmp"
	"encoding/json"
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
	"github.com/tokenring/tokenring/ring"
	"github.com/tokenring/tokenring/test/support/golden"
	"github.com/tokenring/tokenring/test/support/long"
	"github.com/tokenring/tokenring/test/support/testseed"
)

// A call is a check at some time after the start of a workload.
type call struct {
	at     time.Duration
	key    int
	cost   int64
	charge bool
}

type workload []call

// play waits for the next midnight, so that each run has the same periods, and then makes the calls at their times.
func (w workload) play(send func(node.Check)) {
	begin := time.Now().Truncate(24 * time.Hour).Add(24 * time.Hour)
	for _, c := range w {
		time.Sleep(time.Until(begin.Add(c.at)))
		send(node.Check{Limit: "api", Key: strconv.Itoa(c.key), Cost: c.cost, Charge: c.charge})
	}
}

// suggestFor sends each call to a random node, and returns the suggestion for a limit with these fields.
func (c *cluster) suggestFor(r *rand.Rand, w workload, fields string, own *Candidate) Suggestion {
	slices.SortStableFunc(w, func(a, b call) int { return cmp.Compare(a.at, b.at) })
	w.play(func(check node.Check) {
		c.nodes[r.IntN(len(c.nodes))].Answered([]node.Check{check}, []node.Answer{{Limit: check.Limit, Key: check.Key}})
	})
	c.limit = limitWith(c.t, fields).Resolve("api", "").Limit
	s, err := c.nodes[0].Suggest(c.t.Context(), "api", own)
	if err != nil {
		c.t.Fatal(err)
	}
	return s
}

func limitWith(t *testing.T, fields string) *limits.Set {
	set, err := limits.Parse([]byte("limits: [{name: api, shadow: true, "+fields+"}]"), limits.Allow)
	if err != nil {
		t.Fatal(err)
	}
	return set
}

// expectShadowMode compares a prediction with what a node denies in shadow mode, and returns the latter share of requests.
func (w workload) expectShadowMode(t *testing.T, c Candidate, tolerance float64) (requests float64) {
	fields := fmt.Sprintf("rate: %s, burst: %d", c.Rate, c.Burst)
	if c.Quota != "" {
		fields = "quota: " + c.Quota
	} else if c.Window != "" {
		fields = "window: " + c.Window
	}
	keys, deniedKeys, checks, denied := map[string]bool{}, map[string]bool{}, 0.0, 0.0
	synctest.Test(t, func(t *testing.T) {
		n := node.New(node.Config{ID: "a", Boot: 1, Limits: limitWith(t, fields), Store: node.Memory(bucket.New(bucket.Config{Shards: ring.Partitions}))})
		answers := make([]node.Answer, 1)
		w.play(func(check node.Check) {
			n.Check(t.Context(), 0, []node.Check{check}, answers)
			if check.Cost > 0 {
				keys[check.Key] = true
				checks++
			}
			if check.Cost > 0 && answers[0].ShadowDenied {
				deniedKeys[check.Key] = true
				denied++
			}
		})
	})
	ofKeys, report := float64(len(deniedKeys))/float64(len(keys)), t.Logf
	if max(math.Abs(ofKeys-c.KeysDenied), math.Abs(denied/checks-c.RequestsDenied)) > tolerance {
		report = t.Errorf
	}
	report("%s: predicted %.4f of the keys and %.4f of the requests, and denied %.4f and %.4f", fields, c.KeysDenied, c.RequestsDenied, ofKeys, denied/checks)
	return denied / checks
}

func ownOf(t *testing.T, s Suggestion) Candidate {
	for _, p := range s.Peaks {
		if at := slices.IndexFunc(p.Candidates, func(c Candidate) bool { return c.Own }); at >= 0 {
			return p.Candidates[at]
		}
	}
	t.Fatalf("the caller's candidate is missing: %+v", s)
	return Candidate{}
}

// randomCalls lets key n make about n/perCall calls at random times. Each is followed by what settle returns.
func randomCalls(r *rand.Rand, keys, perCall int, over time.Duration, cost int64, settle func(call) []call) (w workload) {
	for key := range keys {
		for range 1 + key/perCall {
			c := call{at: time.Duration(r.Int64N(int64(over))), key: key, cost: cost}
			w = append(append(w, c), settle(c)...)
		}
	}
	return w
}

func refundAfter(lag time.Duration, tokens int64) func(call) []call {
	return func(c call) []call { return []call{{at: c.at + lag, key: c.key, cost: -tokens}} }
}

func TestRefundsAndChargesMatchShadowMode(t *testing.T) {
	for name, calls := range map[string]func(*rand.Rand) workload{
		"prompt refunds": func(r *rand.Rand) workload {
			return randomCalls(r, 200, 2, 70*time.Second, 4000, refundAfter(0, 3500))
		},
		"late refunds": func(r *rand.Rand) workload {
			return randomCalls(r, 200, 4, 70*time.Second, 4000, refundAfter(5*time.Second, 3500))
		},
		"pairs within a millisecond": func(r *rand.Rand) workload {
			return randomCalls(r, 200, 2, time.Millisecond, 4000, refundAfter(0, 3500))
		},
		"parallel calls, refunded afterwards": func(r *rand.Rand) workload {
			return randomCalls(r, 200, 10, time.Millisecond, 4000, refundAfter(100*time.Millisecond, 4000))
		},
		"charges above the burst": func(r *rand.Rand) workload {
			return randomCalls(r, 200, 20, 5*time.Minute, 100, func(c call) []call {
				return []call{{at: c.at + time.Second, key: c.key, cost: 30_000, charge: true}}
			})
		},
		"estimates that are too high or too low": func(r *rand.Rand) workload {
			return randomCalls(r, 200, 4, 70*time.Second, 2000, func(c call) []call {
				cost := []int64{-1800, -1000, 500}[r.IntN(3)]
				return []call{{at: c.at + time.Second, key: c.key, cost: cost, charge: cost > 0}}
			})
		},
	} {
		t.Run(name, func(t *testing.T) {
			r := testseed.Rand(t)
			w := calls(r)
			var s Suggestion
			synctest.Test(t, func(t *testing.T) {
				s = newCluster(t, MaxBytes, MaxBytes, MaxBytes).suggestFor(r, w, "unlimited: true", NewCandidate("20000/m", 20_000, time.Minute, 20_000))
			})
			if w.expectShadowMode(t, ownOf(t, s), 0.02) == 0 {
				t.Error("shadow mode denies nothing, so the workload shows little")
			}
		})
	}
}

// The traffic is more than the sample can hold, so it has only some keys, and coarse times.
func TestRefundsInAThinnedSample(t *testing.T) {
	long.Only(t)
	r := testseed.Rand(t)
	w := randomCalls(r, 4000, 80, 2*time.Minute, 1000, refundAfter(time.Second, 500))
	var s Suggestion
	synctest.Test(t, func(t *testing.T) {
		s = newCluster(t, MaxBytes/4, MaxBytes/4, MaxBytes/4).suggestFor(r, w, "unlimited: true", NewCandidate("6000/m", 6000, time.Minute, 6000))
	})
	if s.Peaks[1].Exact {
		t.Errorf("%+v, expected an estimate", s.Peaks[1])
	}
	w.expectShadowMode(t, ownOf(t, s), 0.05)
}

func TestOnlyRefundsGiveTokensBack(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newCluster(t, MaxBytes)
		for _, cost := range []int64{100, bucket.Reset, bucket.Unlock, 0, -30, 100} {
			check(c.nodes[0], "api", 1, cost)
			time.Sleep(3 * time.Second) // so that a flush has nothing else
		}
		check(c.nodes[0], "api", 2, -5)
		s := c.suggest("api", nil)
		if p := s.Peaks[1]; p.Max != 170 || p.Checks != 2 || p.Keys != 1 || !slices.Equal(s.Caveats, []string{refundCaveat}) {
			t.Errorf("%+v, expected 2 checks of one key with the peak 170", s)
		}
	})
}

func TestProposalsHaveTheKindOfTheLimit(t *testing.T) {
	for _, test := range []struct {
		fields string
		over   time.Duration
		suffix string // of all proposals
	}{
		{"quota: 500/hour", 150 * time.Minute, "/hour"},
		{"quota: 500/15m", 50 * time.Minute, "/15m"},
		{"window: 500/15m", 50 * time.Minute, "/15m"},
	} {
		t.Run(test.fields, func(t *testing.T) {
			r := testseed.Rand(t)
			w := randomCalls(r, 100, 2, test.over, 3, refundAfter(time.Second, 1))
			for at := time.Duration(0); at < test.over; at += 10 * time.Second { // a key far above the others, so that there is a choice
				w = append(w, call{at: at + time.Second, key: -1, cost: 2})
			}
			var s Suggestion
			synctest.Test(t, func(t *testing.T) { s = newCluster(t, MaxBytes, MaxBytes).suggestFor(r, w, test.fields, nil) })
			expectNoRates(t, s)
			if s.Period == nil || len(s.Period.Candidates) < 2 || s.Note != "" {
				t.Fatalf("%+v, expected proposals", s)
			}
			for _, c := range s.Period.Candidates {
				if text := map[Kind]string{Quota: c.Quota, Window: c.Window}[s.Kind]; !strings.HasPrefix(test.fields, string(s.Kind)) || !strings.HasSuffix(text, test.suffix) {
					t.Errorf("%+v is proposed for the %s", c, s.Kind)
				}
				w.expectShadowMode(t, c, 0.02)
			}
		})
	}
}

func expectNoRates(t *testing.T, s Suggestion) {
	t.Helper()
	if s.Enough || slices.ContainsFunc(s.Peaks, func(p Peaks) bool { return len(p.Candidates) > 0 || p.Note == "" }) {
		t.Errorf("%+v, expected no rates, and the reason", s)
	}
}

// steady has a call of each of 50 keys at each step.
func steady(over, step time.Duration, cost int64) (w workload) {
	for at := time.Duration(0); at <= over; at += step {
		for key := range 50 {
			w = append(w, call{at: at, key: key, cost: cost})
		}
	}
	return w
}

// The sample has the end of one day and the start of the next.
func TestADailyQuotaGetsAWholeDay(t *testing.T) {
	r := testseed.Rand(t)
	synctest.Test(t, func(t *testing.T) {
		s := newCluster(t, MaxBytes).suggestFor(r, steady(36*time.Hour, 50*time.Minute, 1), "quota: 5/day, timezone: Europe/Berlin", nil)
		if s.Period == nil || s.Period.P50 != 29 || s.Period.Candidates[0].Quota != "30/day" {
			t.Errorf("%+v with %+v, expected 29 checks a day", s, s.Period)
		}
	})
}

func TestWhyNothingIsProposed(t *testing.T) {
	for fields, want := range map[string]string{
		"quota: 100/month":  "day",
		"quota: 100/day":    "24h",
		"window: 100/15m":   "15m",
		"window: 100/1m":    "1000",
		"concurrent: 4":     "slots",
		"quota: 100/24000h": "day",
	} {
		r := testseed.Rand(t)
		synctest.Test(t, func(t *testing.T) {
			s := newCluster(t, MaxBytes).suggestFor(r, steady(78*time.Second, time.Second, 50), fields, nil)
			expectNoRates(t, s)
			if !strings.Contains(s.Note, want) || s.Period != nil && len(s.Period.Candidates) > 0 {
				t.Errorf("%s: %+v, expected only the note %q", fields, s, want)
			}
			golden.Text(t, fields, s.Note)
		})
	}
}

func TestNoPredictionBeyondTheSample(t *testing.T) {
	r := testseed.Rand(t)
	synctest.Test(t, func(t *testing.T) {
		c := newCluster(t, MaxBytes)
		c.suggestFor(r, steady(78*time.Second, time.Second, 1), "unlimited: true", nil)
		for own, want := range map[*Candidate]string{
			NewCandidate("100/m", 100, time.Minute, 100):       "",
			NewCandidate("100/day", 100, 24*time.Hour, 100):    "24h",
			NewCandidate("6000/h", 6000, time.Hour, 20):        "1h",
			NewCandidate("1/s", 1, time.Second, 600):           "10m",
			NewCandidate("1/w", 1, 7*24*time.Hour, 1<<62):      "day",
			NewCandidate("9/100us", 9, time.Millisecond/10, 9): "",
		} {
			got := ownOf(t, c.suggest("api", own)).Unrated
			if !strings.Contains(got, want) || (got == "") != (want == "") {
				t.Errorf("%s with the burst %d is unrated %q, expected %q", own.Rate, own.Burst, got, want)
			}
			if want != "" {
				golden.Text(t, own.Rate, got)
			}
		}
	})
}

// v0.4.0 would count refunds as checks, and the bits of an operation as a rank.
func TestOlderNodeGetsOnlyTakes(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newCluster(t, MaxBytes)
		c.nodes[0].Answered([]node.Check{{Cost: 7, Charge: true}, {Cost: -3}}, []node.Answer{{Limit: "api", Key: "k"}, {Limit: "api", Key: "k"}})
		text, err := c.surveys[0].Serve([]byte(`{"topic":"traffic","body":{"limit":"api","unit":0,"cells":100}}`))
		var got struct{ Body reply }
		if err := cmp.Or(err, json.Unmarshal(text, &got)); err != nil {
			t.Fatal(err)
		}
		if cells := got.Body.Slots[0].cells(); len(cells) != 1 || cells[0].Tokens != 7 || cells[0].Tag > highestRank {
			t.Errorf("the cells are %+v, expected a take of 7", cells)
		}
	})
}
