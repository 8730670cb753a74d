//go:build long

package cluster

import (
	"cmp"
	"fmt"
	"slices"
	"testing"
	"time"

	"github.com/tokenring/tokenring/test/internal/fixture"
	"github.com/tokenring/tokenring/test/internal/speed"
	"github.com/tokenring/tokenring/test/support/harness"
	"github.com/tokenring/tokenring/test/support/redistest"
	"github.com/tokenring/tokenring/test/support/wait"
)

// Nodes are killed under load one at a time, each after all copies are complete. The heirs decide at once,
// and only decisions of the last milliseconds before the death are forgotten.
func TestKillUnderLoad(t *testing.T) {
	k := killing{down: 2 * time.Second, rounds: 3}
	speed.Within(t, "the failover (p99)", k.run(t), time.Second)
}

// One of three nodes falls silent under load from 64 clients. Callers of the others see no error. The failure
// policy answers for the keys of the silent node until the others decide for them. A new process under its id
// is used again.
func TestSilenceUnderLoad(t *testing.T) {
	for _, policy := range []string{"allow", "deny", "local", "redis"} {
		t.Run(policy, func(t *testing.T) {
			flags := []string{"--on-failure", policy, "--forward-timeout", budget.String()}
			if policy == "redis" {
				flags = append(flags, "--redis-url", redistest.Start(t).URL())
			}
			silenceUnderLoad(t, policy, flags)
		})
	}
}

func silenceUnderLoad(t *testing.T, policy string, flags []string) {
	c := harness.Start(t, harness.Config{Nodes: 3, Flags: flags, Limits: loadLimits})
	nodes := c.Nodes()
	victim, survivors := nodes[1], []*harness.Node{nodes[0], nodes[2]}
	holders := holdersOf(t, nodes[0])

	l := fixture.StartLoad(t, fixture.LoadClients, nodes, func(client, i int) harness.Check {
		return harness.Check{Limit: "api", Key: loadKey(client*7 + i)}
	})
	l.Await(t, 2000)
	l.Ask(survivors...)

	death := time.Now()
	victim.Stop()
	wait.For(t, harness.Slow, "the survivors to find the silent node dead", func() bool {
		return survivors[0].State(victim.ID) == "dead" && survivors[1].State(victim.ID) == "dead"
	})
	checkBucketsOfSilentKeys(t, survivors, victim.ID)
	l.Await(t, 2000)

	victim.Kill()
	back := time.Now()
	victim.Restart()
	before, _ := l.Seen(0, fixture.NoSample)
	wait.For(t, harness.Slow, "the node to be used again", func() bool {
		_, used := l.Seen(before, func(s fixture.Sample) bool { return s.Answer.Node == victim.ID && !s.Answer.Degraded })
		return used
	})
	took := time.Since(back)
	t.Logf("%s: the node started again was used after %v", policy, took.Round(time.Millisecond))
	speed.Within(t, "using the node again", took, found)
	assessSilence(t, l.End(), policy, victim.ID, holders, death)
}

// checkBucketsOfSilentKeys wants the survivors to decide by buckets again. It checks many new keys, among
// them some that the silent node would have held, and each bucket must give exactly its burst.
func checkBucketsOfSilentKeys(t *testing.T, survivors []*harness.Node, victim string) {
	t.Helper()
	for k := range 30 {
		key, allowed := fmt.Sprintf("after-%d", k), 0
		for i := range 25 {
			a, err := survivors[i%2].Check(fixture.InTime(t), harness.Check{Limit: "twenty", Key: key})
			if err != nil || a.Degraded || a.Node == victim {
				t.Fatalf("key %s after the change: %+v, %v", key, a, err)
			}
			if a.Allowed {
				allowed++
			}
		}
		if allowed != 20 {
			t.Errorf("key %s after the change: %d of 25 allowed, want 20", key, allowed)
		}
	}
}

// assessSilence compares what the clients saw with what the failure policy promises.
func assessSilence(t *testing.T, samples []fixture.Sample, policy, victim string, holders map[string]string, death time.Time) {
	t.Helper()
	var degraded, after []fixture.Sample
	allowed := map[string]int{} // checks that the policy allowed, by bucket
	for _, s := range samples {
		if s.Err != nil {
			// Only callers of the silent node may have lost an answer.
			if s.Asked != victim || s.At.Before(death) {
				t.Errorf("a caller of %s got %v", s.Asked, s.Err)
			}
			continue
		}
		if s.At.After(death) && s.Asked != victim {
			after = append(after, s)
		}
		if !s.Answer.Degraded {
			continue
		}
		degraded = append(degraded, s)
		if holders[s.Key] != victim || s.At.Before(death) {
			t.Errorf("a check of %s, held by %s, was degraded: %+v", s.Key, holders[s.Key], s.Answer)
		}
		if policy == "allow" && !s.Answer.Allowed || policy == "deny" && s.Answer.Allowed {
			t.Errorf("the policy %s answered %+v", policy, s.Answer)
		}
		if bucket := bucketOfPolicy(policy, s); s.Answer.Allowed && bucket != "" {
			allowed[bucket]++
		}
	}
	if len(degraded) == 0 {
		t.Error("no check was degraded: the test has not seen the time without a holder")
		return
	}
	last := slices.MaxFunc(degraded, func(a, b fixture.Sample) int { return a.At.Compare(b.At) }).At.Sub(death)
	t.Logf("%s: %d of %d checks degraded, the last one %v after the silence began",
		policy, len(degraded), len(after), last.Round(time.Millisecond))
	t.Logf("%s: in the silence, all: %s", policy, fixture.Latencies(after))
	t.Logf("%s: in the silence, degraded: %s", policy, fixture.Latencies(degraded))
	// Under the policy local a node gives a third of the limit, under redis all nodes together give the whole
	// limit.
	for bucket, n := range allowed {
		rate := map[string]float64{"local": 4, "redis": 12}[policy]
		if most := rate*(1+last.Seconds()) + 1; float64(n) > most {
			t.Errorf("the policy %s let %d checks of the bucket %s through, want at most %.0f", policy, n, bucket, most)
		}
	}
	speed.Within(t, "the end of degraded answers", last, found)
	slowest := slices.MaxFunc(after, func(a, b fixture.Sample) int { return cmp.Compare(a.Took, b.Took) })
	speed.Within(t, "a check", slowest.Took, budget+margin)
}

// bucketOfPolicy names the bucket that a policy decides from, if it has any.
func bucketOfPolicy(policy string, s fixture.Sample) string {
	switch policy {
	case "local":
		return s.Asked + " " + s.Key
	case "redis":
		return s.Key
	}
	return ""
}
