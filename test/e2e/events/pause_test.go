//go:build linux

package events

import (
	"fmt"
	"net/http"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/tokenring/tokenring/bucket"
	"github.com/tokenring/tokenring/test/internal/fixture"
	"github.com/tokenring/tokenring/test/support/harness"
	"github.com/tokenring/tokenring/test/support/redistest"
	"github.com/tokenring/tokenring/test/support/wait"
)

// The rates refill too slowly for a test to notice.
const vendorLimits = `limits:
- {name: tokens, rate: 1/h, burst: 100, max_wait: 1h, max_pause: 1h}
- {name: requests, rate: 1/h, burst: 10, max_wait: 1h, max_pause: 1h, colocate_with: tokens}
- {name: plain, rate: 1/h, burst: 10, colocate_with: tokens}
- {name: yearly, quota: 10/876000h, max_pause: 1h}
- {name: login, window: 1/24h, lockout: 1h, max_pause: 1h}
- {name: hidden, rate: 1/h, max_pause: 1h, secret: true}
- {name: trial, rate: 1/h, max_pause: 1h, shadow: true}
`

const pauseLength = 30 * time.Minute

// pause pauses a key for pauseLength, and returns the response. It may be called from any goroutine.
func pause(t *testing.T, n *harness.Node, limit, key string) string {
	t.Helper()
	body := fmt.Appendf(nil, `{"limit":%q,"key":%q,"pause_ms":%d}`, limit, key, pauseLength.Milliseconds())
	reply, err := harness.Do(t.Context(), http.MethodPost, "http://"+n.HTTP+"/v1/check", body, nil)
	if err != nil || reply.Status != http.StatusOK {
		t.Errorf("%s: status %d, %s, %v", body, reply.Status, reply.Body, err)
	}
	return string(reply.Body)
}

// expectNoOutput runs a command line that must succeed without printing any of the parts.
func expectNoOutput(t *testing.T, n *harness.Node, line string, parts ...string) {
	t.Helper()
	out, code := run(t, harness.Binary(t), n, strings.Fields(line)...)
	if code != 0 || slices.ContainsFunc(parts, func(part string) bool { return strings.Contains(out, part) }) {
		t.Errorf("tokenring %s: exit code %d and\n%s\nexpected 0 and none of %q", line, code, out, parts)
	}
}

// expectOnePause checks that the feed has one pause of the key, and that it ends when one that was sent since then does.
func expectOnePause(t *testing.T, n *harness.Node, key string, since time.Time) {
	t.Helper()
	all := read(t, n, "type=paused&key="+key).Events
	earliest, latest := since.Add(pauseLength-time.Second), time.Now().Add(pauseLength+time.Second)
	if len(all) != 1 || all[0].Until.Before(earliest) || all[0].Until.After(latest) {
		t.Errorf("the pauses of %s are %+v, expected one that ends between %v and %v", key, all, earliest, latest)
	}
}

func expectAllowed(t *testing.T, nodes []*harness.Node, c harness.Check) {
	t.Helper()
	if send(t, nodes, 1, c) != 1 {
		t.Errorf("%+v is denied", c)
	}
}

func TestOperatorsSeeAndEndPauses(t *testing.T) {
	flags := append([]string{"--log-events", "paused"}, patient...)
	c := harness.Start(t, harness.Config{Nodes: 3, Limits: vendorLimits, Flags: flags})
	nodes := c.Nodes()
	n := nodes[0]
	logs := func() string { return nodes[0].Log() + nodes[1].Log() + nodes[2].Log() }

	for _, limit := range []string{"tokens", "requests"} {
		t.Run("forty reports in "+limit, func(t *testing.T) {
			key, began := "of-"+limit, time.Now()
			target := limit + " " + key
			send(t, nodes, 3, harness.Check{Limit: limit, Key: key})
			expectWarning(t, n, "key unlock "+target)
			expectNoOutput(t, n, "key unlock "+target, "erased", "ended")
			var workers sync.WaitGroup
			for i := range 40 {
				workers.Go(func() { pause(t, nodes[i%len(nodes)], limit, key) })
			}
			workers.Wait()
			send(t, nodes, 30, harness.Check{Limit: limit, Key: key})
			expectOnePause(t, n, key, began)
			expectTally(t, read(t, nodes[1], "key="+key).Events, "paused "+target+": 1", "denied "+target+" paused: 30")
			expectOutput(t, n, "events --type paused "+target, 0, "paused until at least 20")
			expectOutput(t, n, "events --type denied "+target, 0, ": pause (")
			for _, through := range nodes {
				expectOutput(t, through, "key show "+target, 0, "paused, resumes ", "max_pause 1h", "began a pause until at least", "denied 30 times", ": pause (")
			}
			expectOutput(t, n, "key show -o json "+target, 0, `"paused_for_ms"`, `"Paused in `+limit)
			expectNoOutput(t, n, "key show -o json "+target, "locked", "reserved")
			expectOutput(t, n, "key show --all-limits "+key, 0, "Paused in "+limit+" until ", "To end the pause:", "key unlock --admin "+n.Admin+" "+target)

			expectOutput(t, nodes[1], "key unlock "+target, 0, "7 of ", "ended its pause")
			expectNoOutput(t, n, "key show "+target, "paused", "locked")
			for i := range nodes {
				wait.For(t, harness.Slow, "a cached denial to expire", func() bool { return send(t, nodes[i:], 1, harness.Check{Limit: limit, Key: key}) == 1 })
			}
			pause(t, n, limit, key)
			expectOutput(t, nodes[2], "key reset "+target, 0, "ended its pause")
			expectTally(t, read(t, n, "type=paused,locked&key="+key).Events, "paused "+target+": 2")
			if strings.Count(logs(), "limit="+limit+" key="+key+` old="paused for `) != 2 {
				t.Errorf("expected an unlock and a reset of a pause in the audit log:\n%s", logs())
			}
		})
	}

	t.Run("reservations", func(t *testing.T) {
		pause(t, n, "requests", "queue")
		expectAllowed(t, nodes, harness.Check{Limits: []string{"tokens", "requests"}, Key: "queue", MaxWaitMS: time.Hour.Milliseconds()})
		expectTally(t, read(t, n, "key=queue").Events, "paused requests queue: 1")
		expectOutput(t, n, "key show requests queue", 0, "paused, resumes ", "colocate_with tokens")
		expectOutput(t, n, "key unlock requests --all", 0, "unlocked 1 key, which ended 1 pause\n")
		expectOutput(t, n, "key unlock requests --all", 0, "unlocked 0 keys\n")
		expectError(t, n, "key unlock plain --all")
		expectError(t, n, "key unlock plain queue")
	})

	t.Run("beside lockouts", func(t *testing.T) {
		prepare := func() {
			send(t, nodes, 2, harness.Check{Limit: "login", Key: "ann"})
			pause(t, n, "login", "bob")
			pause(t, n, "login", "cy")
		}
		prepare()
		expectTally(t, read(t, n, "type=paused,locked&limit=login").Events, "locked login ann: 1", "paused login bob: 1", "paused login cy: 1")
		expectNoOutput(t, n, "key show login ann", "paused")
		expectNoOutput(t, n, "key show login bob", "locked")
		expectOutput(t, n, "key unlock login --all", 0, "unlocked 3 keys, which ended 2 pauses")
		prepare()
		expectOutput(t, n, "key reset login --all --yes", 0, "ended 1 lockout and 2 pauses")
		expectOutput(t, n, "key unlock login dee", 0, "no lockout or pause", "check its spelling")
	})

	t.Run("quota", func(t *testing.T) {
		send(t, nodes, 10, harness.Check{Limit: "yearly", Key: "acme"})
		pause(t, n, "yearly", "acme")
		expectOutput(t, n, "key show --all-limits acme", 0, "10 of 10 used", "for this period, and end the pause")
		expectWarning(t, n, "key unlock yearly acme", "0 of 10 left", "ended its pause")
		pause(t, n, "yearly", "acme")
		expectWarning(t, n, "key grant yearly acme 5")
	})

	t.Run("secret", func(t *testing.T) {
		const key = "sk-readable"
		pause(t, n, "hidden", key)
		expectTally(t, read(t, n, "limit=hidden").Events, "paused hidden "+bucket.Digest(key)+": 1")
		expectNoOutput(t, n, "key show --all-limits -o json "+key, key)
		expectOutput(t, n, "key show --all-limits "+key, 0, "Paused in hidden", "hidden "+bucket.Digest(key))
		expectOutput(t, n, "key unlock hidden --all", 0, "ended 1 pause")
		if all := logs(); strings.Contains(all, key) || !strings.Contains(all, "key="+bucket.Digest(key)+` plan="" until=`) {
			t.Errorf("expected the event with the digest, and the key nowhere:\n%s", all)
		}
	})

	t.Run("shadow mode", func(t *testing.T) {
		pause(t, n, "trial", "eve")
		expectAllowed(t, nodes, harness.Check{Limit: "trial", Key: "eve"})
		expectTally(t, read(t, n, "type=paused&limit=trial").Events)
		expectNoOutput(t, n, "key show trial eve", "paused")
		expectNoOutput(t, n, "key show --all-limits eve", "paused", "Paused")
	})

	t.Run("sample", func(t *testing.T) {
		sampled := func() (checks int) {
			for _, limit := range []string{"tokens", "plain", "yearly"} {
				checks += decode[struct{ Peaks []struct{ Checks int } }](t, n.Operate("GET", "/v1/limits/"+limit+"/suggest", "")).Peaks[2].Checks
			}
			return checks
		}
		before := sampled()
		inOneStep := harness.Check{Limits: []string{"plain", "tokens"}, Key: "sampled"}
		send(t, nodes, 15, inOneStep) // five are denied, and count in both limits too
		pause(t, n, "tokens", "sampled")
		send(t, nodes, 7, inOneStep)
		send(t, nodes, 7, harness.Check{Limits: []string{"yearly", "tokens"}, Key: "sampled"})
		send(t, nodes, 7, harness.Check{Limit: "tokens", Key: "sampled"})
		expectAllowed(t, nodes, harness.Check{Limit: "tokens", Key: "sampled", MaxWaitMS: time.Hour.Milliseconds()})
		if got := sampled() - before; got != 2*15+1 {
			t.Errorf("the samples have %d more checks, expected those before the pause and one reservation", got)
		}
	})

	t.Run("after colocate_with is set", func(t *testing.T) {
		n.Operate("PUT", "/v1/limits/moved", `{"rate":"1/h","max_pause":"1h"}`)
		pause(t, n, "moved", "twice")
		n.Operate("PUT", "/v1/limits/moved", `{"rate":"1/h","max_pause":"1h","colocate_with":"tokens"}`)
		pause(t, n, "moved", "twice") // the key now has a paused bucket in two partitions
		expectOutput(t, n, "key unlock moved --all", 0, "unlocked 1 key, which ended 1 pause\n")
	})

	t.Run("after max_pause is removed", func(t *testing.T) {
		pause(t, n, "yearly", "stuck")
		n.Operate("PUT", "/v1/limits/yearly", `{"quota":"10/876000h"}`)
		expectOutput(t, n, "key unlock yearly stuck", 0, "10 of 10 left", "ended its pause")
	})
}

// A rate of 1/s fills in seconds, so only a reset can let a key go on that is reserved half an hour ahead.
func TestUnlockClearsTheQueueBehindAPause(t *testing.T) {
	const file = `limits:
- {name: tokens, rate: 200000/m, burst: 1000, max_wait: 1h, max_pause: 1h}
- {name: requests, rate: 1/s, burst: 20, max_wait: 1h, colocate_with: tokens}
- {name: twin, rate: 200000/m, max_wait: 1h, max_pause: 1h, colocate_with: tokens}
- {name: short, rate: 1/10m, burst: 1, max_wait: 1h, max_pause: 1h, colocate_with: tokens}
- {name: slow, rate: 1/h, burst: 10, max_wait: 1h, colocate_with: tokens}
- {name: yearly, quota: 1/876000h, colocate_with: tokens}
- {name: apart, rate: 1/h, burst: 1, max_wait: 2h}
`
	nodes := harness.Start(t, harness.Config{Nodes: 2, Limits: file, Flags: patient}).Nodes()
	n := nodes[0]
	reserve := func(key string, limits ...string) {
		t.Helper()
		expectAllowed(t, nodes, harness.Check{Limits: limits, Key: key, MaxWaitMS: time.Hour.Milliseconds()})
	}
	for i, target := range []string{"key-0", "key-1", "--all"} {
		key, through := fmt.Sprint("key-", i), nodes[i%2]
		pause(t, n, "tokens", key)
		pause(t, n, "twin", key)
		reserve(key, "requests", "tokens")
		for _, limit := range []string{"short", "short", "slow", "apart", "apart"} {
			reserve(key, limit)
		}
		expectAllowed(t, nodes, harness.Check{Limit: "yearly", Key: key})

		expectOutput(t, through, "key unlock tokens "+target, 0, "cleared the queue in tokens and requests with", "keep their start times")
		expectAllowed(t, nodes, harness.Check{Limits: []string{"requests", "tokens"}, Key: key})
		for limit, state := range map[string]string{"twin": "paused", "short": "reserved", "slow": "9 of 10", "yearly": "0 of 1", "apart": "reserved"} {
			expectOutput(t, n, "key show "+limit+" "+key, 0, state)
		}
		if log := through.Log(); !strings.Contains(log, "limit=requests key="+key+" old=") || !strings.Contains(log, "keep their start times") {
			t.Errorf("expected the reset of requests in the audit log:\n%s", log)
		}
		expectNoOutput(t, n, "key unlock twin "+key, "cleared") // it has no reservations
		pause(t, n, "short", key)
		expectOutput(t, n, "key unlock short "+key, 0, "ended its pause", "reserved for the next") // its queue ends before the pause
	}

	pause(t, n, "tokens", "both")
	pause(t, n, "twin", "both")
	reserve("both", "tokens", "twin")
	expectOutput(t, n, "key unlock twin both", 0, "cleared the queue in twin and tokens with")
	expectAllowed(t, nodes, harness.Check{Limits: []string{"tokens", "twin"}, Key: "both"})
}

// A stalled owner applies a pause after its sender has stopped waiting, and then gets it again.
func TestPauseAtAStalledOwnerIsOneEvent(t *testing.T) {
	c := harness.Start(t, harness.Config{Nodes: 3, Limits: vendorLimits, Flags: []string{"--forward-timeout", "200ms"}})
	c.WaitSettled(true)
	n, owner := c.Nodes()[0], c.Nodes()[1]
	var key string
	for i := 0; key == ""; i++ {
		candidate := fmt.Sprint("vendor-", i)
		a, err := n.Check(t.Context(), harness.Check{Limit: "requests", Key: candidate})
		if err != nil {
			t.Fatal(err)
		}
		if a.Node == owner.ID {
			key = candidate
		}
	}
	began := time.Now()
	owner.Stop()
	pause(t, n, "requests", key)
	owner.Continue()
	wait.For(t, harness.Slow, "the pause to be delivered", func() bool {
		return n.Metric("tokenring_owed_operations") == 0 && len(read(t, n, "type=paused").Events) > 0
	})
	expectOnePause(t, n, key, began)
}

// Below --min-nodes no owner decides, so none can confirm an unlock, and a pause is delivered later.
func TestPausesWithoutAnOwner(t *testing.T) {
	c := harness.Start(t, harness.Config{Nodes: 2, Limits: vendorLimits, Flags: []string{"--min-nodes", "2"}})
	n := c.Nodes()[0]
	pause(t, n, "requests", "vendor")
	c.Nodes()[1].Kill()
	wait.For(t, harness.Slow, "the node to stop deciding", func() bool {
		return strings.Contains(n.Operate("GET", "/v1/ring", ""), `"below_min_nodes":true`)
	})
	expectOutput(t, n, "key unlock requests vendor", 1, "--min-nodes")
	expectOutput(t, n, "key unlock requests --all", 1, "not all keys were reached")

	began := time.Now()
	for range 3 {
		if response := pause(t, n, "requests", "late"); !strings.Contains(response, `"degraded":true`) {
			t.Fatalf("a pause without an owner got %s", response)
		}
	}
	expectTally(t, read(t, n, "key=late").Events)
	c.Nodes()[1].Restart()
	wait.For(t, harness.Slow, "the pause to be delivered", func() bool { return len(read(t, n, "key=late").Events) > 0 })
	expectOnePause(t, n, "late", began)
}

// Redis mode accepts max_pause, but has no pauses.
func TestNothingIsPausedInRedis(t *testing.T) {
	flags := slices.Concat(patient, fixture.RedisMode(redistest.Start(t).URL()))
	nodes := harness.Start(t, harness.Config{Nodes: 1, Limits: vendorLimits, Flags: flags}).Nodes()
	send(t, nodes, 3, harness.Check{Limit: "requests", Key: "vendor"})
	expectOutput(t, nodes[0], "key unlock requests vendor", 0, "7 of 10 left", "nothing has changed")
	expectOutput(t, nodes[0], "key unlock requests --all", 0, "unlocked 0 keys")
}
