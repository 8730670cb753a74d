//go:build long

package cluster

import (
	"strings"
	"testing"

	"github.com/tokenring/tokenring/test/internal/fixture"
	"github.com/tokenring/tokenring/test/support/harness"
	"github.com/tokenring/tokenring/test/support/redistest"
	"github.com/tokenring/tokenring/test/support/wait"
)

func TestRestartDeploysALimitsFile(t *testing.T) {
	for backend, config := range map[string]harness.Config{
		"memory": {Nodes: 1, Data: true},
		"redis":  {Nodes: 1, Flags: fixture.RedisMode(redistest.Start(t).URL())},
	} {
		t.Run(backend, func(t *testing.T) {
			cluster := harness.Start(t, config)
			n := cluster.Nodes()[0]
			for _, step := range []struct {
				size, checks, allowed int
				byCommand             bool
			}{{10, 20, 10, false}, {100, 5, 5, false}, {20, 20, 5, false}, {25, 20, 5, true}, {32, 20, 7, false}} {
				if file := fixture.LimitsFile(t, limitsOfEachKind(step.size)); step.byCommand {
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

func TestRedisThatRefusesWritesLiftsNoLimit(t *testing.T) {
	for cause, c := range map[string]struct{ refuse, accept []any }{
		"OOM":        {[]any{"config", "set", "maxmemory", 1}, []any{"config", "set", "maxmemory", 0}},
		"NOREPLICAS": {[]any{"config", "set", "min-replicas-to-write", 1}, []any{"config", "set", "min-replicas-to-write", 0}},
		"READONLY":   {[]any{"replicaof", "127.0.0.1", 0}, []any{"replicaof", "no", "one"}},
	} {
		t.Run(cause, func(t *testing.T) {
			server := redistest.Start(t)
			nodes := harness.Start(t, harness.Config{Nodes: 2, Flags: fixture.RedisMode(server.URL()), Limits: limitsOfEachKind(10)}).Nodes()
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
