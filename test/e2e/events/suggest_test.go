//go:build linux

package events

import (
	"fmt"
	"math"
	"math/rand/v2"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"testing"

	"github.com/tokenring/tokenring/test/support/harness"
	"github.com/tokenring/tokenring/test/support/long"
	"github.com/tokenring/tokenring/test/support/testseed"
	"github.com/tokenring/tokenring/test/support/wait"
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
	long.Only(t)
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

// spend sends a check with this cost 25 times for each of 40 keys.
func spend(t *testing.T, n *harness.Node, limit string, cost int64) {
	t.Helper()
	var checks []harness.Check
	for i := range 1000 {
		checks = append(checks, harness.Check{Limit: limit, Key: fmt.Sprint("user:", i%40), Cost: &cost})
	}
	if _, err := harness.Checks(t.Context(), n.HTTP, checks); err != nil {
		t.Fatal(err)
	}
}

// followAdvice lets a shell run the command that limits suggest prints, and returns all that both have printed.
func followAdvice(t *testing.T, n *harness.Node, args ...string) string {
	t.Helper()
	advice := n.Command(append([]string{"limits", "suggest"}, args...)...)
	_, rest, _ := strings.Cut(advice, "\n  tokenring limits set ")
	line, _, _ := strings.Cut(rest, "\n")
	shell := exec.CommandContext(t.Context(), "sh", "-c", `"$0" limits set `+line, harness.Binary(t))
	shell.Env = append(os.Environ(), "TOKENRING_ADMIN="+n.Admin)
	out, err := shell.CombinedOutput()
	if err != nil {
		t.Errorf("%v: %s after\n%s", err, out, advice)
	}
	return advice + string(out)
}

func TestTrialLimits(t *testing.T) {
	const file = `limits:
- {name: api, rate: 1000/s, identify: "header:X-Key$a&b'c", secret: true}
- {name: api-trial, rate: 5/h}
- {name: monthly, quota: 9000/month, timezone: Europe/Berlin, anchor_day: 17, secret: true}
- {name: brief, quota: 9000/second}
- {name: login, window: 100/1s, identify: "header:X-User"}
- {name: reports, concurrent: 400, hold: 10m}`
	inBothBackends(t, func(t *testing.T, flags []string) {
		n := harness.Start(t, harness.Config{Nodes: 1, Limits: file, Flags: flags}).Nodes()[0]
		for _, limit := range []string{"api", "api-trial", "monthly", "brief", "login", "reports"} {
			spend(t, n, limit, 1)
		}
		for _, test := range []struct {
			args, never string
			parts       []string
		}{
			{"api", "api-trial:", []string{"api-trial-2: ", "identify: header:X-Key$a&b'c", "secret: true", "shadow: true"}},
			{"api --rate 100/day", "(yours)", []string{"Nothing is predicted for 100/day, since it takes 24h", "api-trial-2: 100/", "secret: true"}},
			{"api-trial", "secret", []string{"api-trial-3: "}},
			{"monthly", "DENIED", []string{"covers at most a day", "usage monthly", "--quota 9000/month --timezone Europe/Berlin --secret --shadow --anchor-day 17"}},
			{"brief", "--rate", []string{"QUOTA", "/second --shadow"}},
			{"login", "--rate", []string{"WINDOW", "/second --identify header:X-User --shadow"}},
			{"reports", "DENIED", []string{"how long slots are held", "--concurrent 400 --hold 10m --shadow"}},
		} {
			out := followAdvice(t, n, strings.Fields(test.args)...)
			if strings.Contains(out, test.never) || slices.ContainsFunc(test.parts, func(part string) bool { return !strings.Contains(out, part) }) {
				t.Errorf("limits suggest %s:\n%s\nexpected %q, and not %q", test.args, out, test.parts, test.never)
			}
		}
	})
}

func TestSuggestForAnEnvoyRule(t *testing.T) {
	rules := filepath.Join(t.TempDir(), "rules.yaml")
	if err := os.WriteFile(rules, []byte("{domain: shop, descriptors: [{key: user, rate_limit: {unit: day, requests_per_unit: 5}}]}"), 0o600); err != nil {
		t.Fatal(err)
	}
	n := harness.Start(t, harness.Config{Nodes: 1, Flags: []string{"--envoy-config", rules}}).Nodes()[0]
	expectOutput(t, n, "limits suggest envoy:shop.user", 0, "it takes 24h to refill", "shadow_mode: true")
}

func TestSuggestBesideAnOldNode(t *testing.T) {
	long.Only(t)
	release := harness.Released(t, "72a1f5d")
	c := harness.New(t, harness.Config{Nodes: 2, Flags: patient, Limits: "limits: [{name: api, unlimited: true, secret: true}, {name: q, quota: 99/second}]"})
	n, old := c.Nodes()[0], c.Nodes()[1]
	old.Program = release
	old.Start()
	n.Start()
	c.WaitSettled(true)
	spend(t, old, "api", 4)
	spend(t, n, "api", -3)
	spend(t, n, "q", 1)
	for _, through := range c.Nodes() {
		all := decode[struct{ Peaks []struct{ Checks, Keys int } }](t, through.Command("limits", "suggest", "api", "-o", "json")).Peaks
		if hour := all[2]; hour.Checks != 1000 || hour.Keys != 40 {
			t.Errorf("through %s: %+v, expected 1000 checks by 40 keys", through.ID, hour)
		}
	}
	expectOutput(t, n, "limits suggest api", 0, "subtracts all refunds", old.ID+" does not sample refunds", "--secret")
	expectOutput(t, old, "limits suggest api", 0, "is older: it ignores refunds", "--secret")
	if out, code := run(t, release, n, "limits", "suggest", "q"); code != 0 || !strings.Contains(out, "a rate does not suit") {
		t.Errorf("the released command: exit code %d and\n%s", code, out)
	}
	old.Leave()
	wait.For(t, harness.Slow, "the old node to be gone", func() bool { return !strings.Contains(n.Operate("GET", "/v1/members", ""), old.ID) })
	expectOutput(t, n, "limits suggest q", 2, "QUOTA", old.ID+": it left or restarted")
}
