//go:build linux && long

package events

import (
	"fmt"
	"math"
	"math/rand/v2"
	"slices"
	"sync"
	"testing"

	"github.com/tokenring/tokenring/test/support/harness"
	"github.com/tokenring/tokenring/test/support/testseed"
)

type candidate struct {
	Rate           string
	KeysDenied     float64 `json:"keys_denied"`
	RequestsDenied float64 `json:"requests_denied"`
	Own            bool
}

type suggestion struct {
	Peaks []struct{ Candidates []candidate }
}

// 100,000 keys with a heavy tail go through three nodes, to an unlimited limit and to candidates in shadow mode.
func TestPredictionsMatchShadowMode(t *testing.T) {
	const keys = 100_000
	rates := []string{"3/m", "100/h", "20/s"}
	file := "limits:\n- {name: api, unlimited: true}\n"
	for i, rate := range rates {
		file += fmt.Sprintf("- {name: trial-%d, rate: %s, shadow: true}\n", i, rate)
	}
	nodes := harness.Start(t, harness.Config{Nodes: 3, Limits: file, Flags: patient}).Nodes()
	r := testseed.Rand(t)
	zipf, requests := rand.NewZipf(r, 1.1, 1, keys-1), r.Perm(keys)
	for range 2 * keys {
		requests = append(requests, int(zipf.Uint64()))
	}
	r.Shuffle(len(requests), func(i, j int) { requests[i], requests[j] = requests[j], requests[i] })

	var mu sync.Mutex
	var callers sync.WaitGroup
	denials := map[string]map[string]int{} // by limit and key
	for i, share := range slices.Collect(slices.Chunk(requests, len(requests)/len(nodes))) {
		callers.Go(func() {
			for batch := range slices.Chunk(share, 100) {
				var checks []harness.Check
				for _, key := range batch {
					for _, limit := range []string{"api", "trial-0", "trial-1", "trial-2"} {
						checks = append(checks, harness.Check{Limit: limit, Key: fmt.Sprint("user:", key)})
					}
				}
				answers, err := harness.Checks(t.Context(), nodes[i].HTTP, checks)
				if err != nil {
					t.Error(err)
					return
				}
				mu.Lock()
				for _, a := range answers {
					if a.ShadowDenied && denials[a.Limit] == nil {
						denials[a.Limit] = map[string]int{}
					}
					if a.ShadowDenied {
						denials[a.Limit][a.Key]++
					}
				}
				mu.Unlock()
			}
		})
	}
	callers.Wait()

	for i, rate := range rates {
		limit, denied := fmt.Sprint("trial-", i), 0
		for _, n := range denials[limit] {
			denied += n
		}
		var own candidate
		for _, peaks := range decode[suggestion](t, nodes[i].Command("limits", "suggest", "api", "--rate", rate, "-o", "json")).Peaks {
			if at := slices.IndexFunc(peaks.Candidates, func(c candidate) bool { return c.Own }); at >= 0 {
				own = peaks.Candidates[at]
			}
		}
		ofKeys, ofRequests := float64(len(denials[limit]))/keys, float64(denied)/float64(len(requests))
		// On a busy machine, a check is sampled a good part of a second after its decision. TestPredictions of package traffic
		// holds rates per second to two points, on a virtual clock.
		report, tolerance := t.Logf, 0.02
		if rate == "20/s" {
			tolerance = 0.1
		}
		if off := max(math.Abs(own.KeysDenied-ofKeys), math.Abs(own.RequestsDenied-ofRequests)); off > tolerance || denied == 0 {
			report = t.Errorf
		}
		report("%s: predicted %.2f%% of the keys and %.2f%% of the requests, and denied %.2f%% and %.2f%%", rate, 100*own.KeysDenied, 100*own.RequestsDenied, 100*ofKeys, 100*ofRequests)
	}
	expectOutput(t, nodes[0], "limits suggest api", 0, "PEAK PER", "KEYS DENIED", "limits set api-trial --rate ")
	busiest := decode[struct{ Keys []struct{ Key string } }](t, nodes[1].Command("top", "api", "--by", "checks", "-o", "json")).Keys
	if got := fmt.Sprint(busiest[:min(3, len(busiest))]); got != "[{user:0} {user:1} {user:2}]" {
		t.Errorf("the busiest keys are %s", got)
	}
}
