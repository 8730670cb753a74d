package main

import (
	"fmt"
	"log/slog"
	"strings"
	"testing"
	"time"

	"github.com/tokenring/tokenring/node/limits"
	"github.com/tokenring/tokenring/test/support/redistest"
	"github.com/tokenring/tokenring/transport/client"
	"github.com/tokenring/tokenring/transport/embedded"
)

// inEachBackend runs a test for buckets in memory and in Redis. Start runs the node with a limits file, in which PERIOD does not end.
func inEachBackend(t *testing.T, test func(r *customerRun, start func(file string))) {
	for _, backend := range []string{embedded.BackendCluster, embedded.BackendRedis} {
		t.Run(backend, func(t *testing.T) {
			r := &customerRun{T: t, dir: t.TempDir(), config: embedded.Config{
				ID: "a", Gossip: "127.0.0.1:0", Backend: backend, ForwardTimeout: time.Minute, Logger: slog.New(slog.DiscardHandler),
			}}
			if backend == embedded.BackendRedis {
				r.config.RedisURL = redistest.Start(t).URL()
			}
			test(r, func(file string) {
				r.startWith(succeeds(limits.Parse([]byte(strings.ReplaceAll(file, "PERIOD", century)), limits.Allow)))
			})
		})
	}
}

// The limits file lowers each quota in a restart, and the node restarts again after the first checks under it.
func TestLowerQuotaCreatesNoOverage(t *testing.T) {
	const file = `limits:
  - {name: plain, quota: %[1]d/PERIOD}
  - {name: billed, quota: %[1]d/PERIOD, keep_usage: 1d}
  - {name: shadow, quota: %[1]d/PERIOD, keep_usage: 1d, shadow: true}`
	inEachBackend(t, func(r *customerRun, start func(string)) {
		names := []string{"plain", "billed", "shadow"}
		for _, step := range []struct {
			quota int
			check client.Check
			rows  [3]string // quota and overage
		}{
			{6000, client.Check{Limits: names, Cost: 3000}, [3]string{"6000,0", "6000,0", "6000,0"}},
			{1000, client.Check{Limit: "shadow", Cost: 7}, [3]string{"6000,0", "6000,0", "3000,7"}},
			{1000, client.Check{Limits: names, Cost: 10, Charge: true}, [3]string{"3000,10", "3000,10", "3000,17"}},
			{1000, client.Check{Limits: names, Cost: 5}, [3]string{"3000,10", "3000,10", "3000,17"}}, // denied
		} {
			start(fmt.Sprintf(file, step.quota))
			step.check.Key = "acme"
			succeeds(r.node.Client().Check(r.Context(), step.check))
			for i, name := range names {
				if out, _ := r.command("usage %s -o csv --wide", name); !strings.HasSuffix(out, ","+step.rows[i]+"\n") {
					r.Errorf("%s after %+v: expected %s in\n%s", name, step.check, step.rows[i], out)
				}
			}
			r.stop()
		}
	})
}

func TestGrantSaysThatItIsNotEnough(t *testing.T) {
	inEachBackend(t, func(r *customerRun, start func(string)) {
		start("limits: [{name: api, quota: 10/PERIOD, lockout: 100h}]")
		defer r.stop()
		for _, check := range []client.Check{{Key: "over", Cost: 30, Charge: true}, {Key: "locked", Cost: 10}, {Key: "locked"}} {
			check.Limit = "api"
			succeeds(r.node.Client().Check(r.Context(), check))
		}
		for _, c := range []struct {
			key, amount       string
			exhausted, locked bool
		}{{"over", "20", true, false}, {"over", "21", false, false}, {"locked", "5", false, true}, {"unused", "5", false, false}} {
			code, _, errs := runAt(r.T, r.config.Ports.Admin.Addr().String(), "--admin", "key", "grant", "api", c.key, c.amount, "--for", "1h")
			if code != 0 || strings.Contains(errs, "still exhausted") != c.exhausted || strings.Contains(errs, "still locked") != c.locked {
				r.Errorf("%+v: %d %s", c, code, errs)
			}
		}
	})
}
