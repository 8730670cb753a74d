package cluster

import (
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/tokenring/tokenring/test/support/harness"
	"github.com/tokenring/tokenring/test/support/long"
	"github.com/tokenring/tokenring/test/support/redistest"
	"github.com/tokenring/tokenring/test/support/wait"
)

var eachKind = []string{"rate", "quota", "billed", "window", "slots"}

// limitsOfEachKind returns a file with the limits in eachKind. None refills during a test.
func limitsOfEachKind(size int) string {
	return fmt.Sprintf(`limits:
- {name: rate, rate: 1/d, burst: %[1]d}
- {name: quota, quota: %[1]d/876000h}
- {name: billed, quota: %[1]d/876000h, keep_usage: 7d}
- {name: window, window: %[1]d/1h}
- {name: slots, concurrent: %[1]d, hold: 1h}
- {name: paced, rate: 1/d, burst: %[1]d, max_wait: 1s}
- {name: login, window: %[1]d/1h, lockout: 1h}`, size)
}

func fileOfEachKind(t *testing.T, size int) (path string) {
	path = filepath.Join(t.TempDir(), "limits.yaml")
	if err := os.WriteFile(path, []byte(limitsOfEachKind(size)), 0o600); err != nil {
		t.Fatal(err)
	}
	return path
}

func redisMode(url string) []string { return []string{"--backend", "redis", "--redis-url", url} }

// expectAllowedOf sends a check so many times, to the nodes in turn. It returns how many responses were degraded.
func expectAllowedOf(t *testing.T, expected, times int, c harness.Check, nodes ...*harness.Node) (degraded int) {
	t.Helper()
	allowed := 0
	for i := range times {
		a, err := nodes[i%len(nodes)].Check(t.Context(), c)
		if err != nil || a.Error != nil {
			t.Fatal(err, a.Error)
		}
		if a.Allowed {
			allowed++
		}
		if a.Degraded {
			degraded++
		}
	}
	if allowed != expected {
		t.Errorf("%s%v, key %s: %d of %d checks were allowed, expected %d", c.Limit, c.Limits, c.Key, allowed, times, expected)
	}
	return degraded
}

func TestRestartDeploysALimitsFile(t *testing.T) {
	long.Only(t)
	for backend, config := range map[string]harness.Config{
		"memory": {Nodes: 1, Data: true},
		"redis":  {Nodes: 1, Flags: redisMode(redistest.Start(t).URL())},
	} {
		t.Run(backend, func(t *testing.T) {
			cluster := harness.Start(t, config)
			n := cluster.Nodes()[0]
			for _, step := range []struct {
				size, checks, allowed int
				byCommand             bool
			}{{10, 20, 10, false}, {100, 5, 5, false}, {20, 20, 5, false}, {25, 20, 5, true}, {32, 20, 7, false}} {
				if file := fileOfEachKind(t, step.size); step.byCommand {
					n.Command("limits", "apply", file)
				} else {
					n.Leave()
					n.Start("--limits", file)
					cluster.WaitReady()
				}
				for _, limit := range eachKind {
					expectAllowedOf(t, step.allowed, step.checks, harness.Check{Limit: limit, Key: "acme"}, n)
				}
			}
		})
	}
}

// During a rolling restart, nodes allow what the larger file does, and no more.
func TestNodesWithDifferentFilesShareRedis(t *testing.T) {
	flags := redisMode(redistest.Start(t).URL())
	small := harness.Start(t, harness.Config{Nodes: 1, Flags: flags, Limits: limitsOfEachKind(5)}).Nodes()[0]
	large := harness.Start(t, harness.Config{Nodes: 1, Flags: flags, Limits: limitsOfEachKind(20)}).Nodes()[0]
	for _, limit := range eachKind {
		expectAllowedOf(t, 20, 100, harness.Check{Limit: limit, Key: "acme"}, small, large)
	}
}

func TestRedisThatRefusesWritesLiftsNoLimit(t *testing.T) {
	long.Only(t)
	for cause, c := range map[string]struct{ refuse, accept []any }{
		"OOM":        {[]any{"config", "set", "maxmemory", 1}, []any{"config", "set", "maxmemory", 0}},
		"NOREPLICAS": {[]any{"config", "set", "min-replicas-to-write", 1}, []any{"config", "set", "min-replicas-to-write", 0}},
		"READONLY":   {[]any{"replicaof", "127.0.0.1", 0}, []any{"replicaof", "no", "one"}},
	} {
		t.Run(cause, func(t *testing.T) {
			server := redistest.Start(t)
			nodes := harness.Start(t, harness.Config{Nodes: 2, Flags: redisMode(server.URL()), Limits: limitsOfEachKind(10)}).Nodes()
			expectAllowedOf(t, 6, 6, harness.Check{Limit: "paced", Key: "used"}, nodes...)
			for _, limit := range append(eachKind, "login") {
				expectAllowedOf(t, 10, 10, harness.Check{Limit: limit, Key: "spent"}, nodes...)
				expectAllowedOf(t, 6, 6, harness.Check{Limit: limit, Key: "used"}, nodes...)
			}
			server.Do(c.refuse...)
			for _, limit := range append(eachKind, "login") {
				if degraded := expectAllowedOf(t, 0, 30, harness.Check{Limit: limit, Key: "spent"}, nodes...); degraded > 0 {
					t.Errorf("%s: %d denials were degraded", limit, degraded)
				}
				expectAllowedOf(t, 4, 30, harness.Check{Limit: limit, Key: "used"}, nodes...)
				expectAllowedOf(t, 10, 30, harness.Check{Limit: limit, Key: "new"}, nodes...)
			}
			expectAllowedOf(t, 10, 30, harness.Check{Limits: eachKind, Key: "all"}, nodes...)
			expectAllowedOf(t, 4, 30, harness.Check{Limit: "paced", Key: "used", MaxWaitMS: 1000}, nodes...)
			expectAllowedOf(t, 6, 6, harness.Check{Limits: eachKind[:4], Key: "twice"}, nodes...)
			expectAllowedOf(t, 5, 6, harness.Check{Limit: "login", Key: "guess", Charge: true}, nodes[0])
			wait.For(t, harness.Slow, "a dry run to see the owed charges", func() bool {
				a, err := nodes[0].Check(t.Context(), harness.Check{Limit: "login", Key: "guess", DryRun: true})
				return err == nil && !a.Allowed
			})
			if log := nodes[0].Log(); !strings.Contains(log, "Redis refuses writes") || !strings.Contains(log, cause) ||
				nodes[0].Metric(`tokenring_redis_refused_writes_total{cause="`+cause+`"}`) == 0 {
				t.Error("the log or the metric does not name the cause")
			}

			server.Do(c.accept...)
			wait.For(t, harness.Slow, "the nodes to deliver what they owe", func() bool {
				return nodes[0].Metric("tokenring_owed_operations")+nodes[1].Metric("tokenring_owed_operations") == 0
			})
			for _, key := range []string{"spent", "used", "new", "all"} {
				if a, err := nodes[0].Check(t.Context(), harness.Check{Limit: "billed", Key: key}); err != nil || a.Used != 10 {
					t.Errorf("%s has used %d, expected 10: %v", key, a.Used, err)
				}
			}
			server.Do(c.refuse...)
			for _, limit := range eachKind[:4] { // slots are not owed
				expectAllowedOf(t, 4, 30, harness.Check{Limit: limit, Key: "twice"}, nodes...)
			}
			wait.For(t, harness.Slow, "the report to admit that usage is missing", func() bool {
				page := nodes[0].Operate("GET", "/v1/usage/billed", "")
				return strings.Contains(page, `"complete":false`) && strings.Contains(page, cause)
			})
		})
	}
}

// The debts of a flood would otherwise fill Redis again whenever it has room.
func TestRefusedUsageOfARateExpires(t *testing.T) {
	server := redistest.Start(t, "--maxmemory", "1")
	n := harness.Start(t, harness.Config{Nodes: 1, Flags: redisMode(server.URL())}).Nodes()[0]
	if answers, err := harness.Checks(t.Context(), n.HTTP, harness.Keys("default", "invented", 0, 500, 1)); err != nil || !answers[0].Degraded {
		t.Fatalf("expected degraded responses: %v", err)
	}
	wait.For(t, harness.Slow, "refill to pay the debts", func() bool { return n.Metric("tokenring_owed_operations") == 0 })
}
