package main

import (
	"context"
	"net"
	"net/http/httptest"
	"net/netip"
	"regexp"
	"strings"
	"testing"
	"time"

	"github.com/prometheus/client_golang/prometheus"

	"github.com/tokenring/tokenring/bucket"
	"github.com/tokenring/tokenring/node"
	"github.com/tokenring/tokenring/node/limits"
	"github.com/tokenring/tokenring/ring"
	"github.com/tokenring/tokenring/transport/admin"
	"github.com/tokenring/tokenring/transport/httpapi"
	"github.com/tokenring/tokenring/transport/identity"
)

// useNode runs the HTTP and admin ports of a node with the limits of a file, and points the commands to them.
func useNode(t *testing.T, file string) {
	t.Helper()
	set, err := limits.Parse([]byte(file), limits.Allow)
	if err != nil {
		t.Fatal(err)
	}
	n := node.New(node.Config{
		ID: "a", Limits: set, Store: node.Memory(bucket.New(bucket.Config{Shards: ring.Partitions})), Budget: time.Minute,
	})
	ln, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	who := identity.New(identity.Config{TrustedCallers: []netip.Prefix{netip.MustParsePrefix("127.0.0.0/8")}})
	checks := httpapi.New(httpapi.Config{Limiter: n, Identity: who})
	checks.Start(ln)
	t.Cleanup(func() { _ = checks.Close(context.Background()) })
	keys := httptest.NewServer(admin.Handler(admin.Config{
		Metrics: prometheus.NewRegistry(), Limits: limits.NewRegistry(limits.RegistryConfig{Read: set}), Limiter: n,
	}))
	t.Cleanup(keys.Close)
	t.Setenv(httpVariable, ln.Addr().String())
	t.Setenv(adminVariable, keys.Listener.Addr().String())
}

// Each command sees the changes of those before it.
func TestCheckAndKeyWithPlans(t *testing.T) {
	useNode(t, `limits: [{name: calls, rate: 0, burst: 5}, {name: monthly, quota: 10/month, anchor_day: 1,
  plans: {pro: {quota: 100/month}, vip: {unlimited: true}}, overrides: [{key: big, plan: vip}]}]`)
	runSteps(t, "", []commandStep{
		{"check calls,monthly k", 0, "allowed, 4 of 5 left (limit calls, node a)", ""},
		{"check monthly k", 0, "allowed, 8 of 10 left, full THEN (limit monthly, node a)", ""},
		{"key show monthly k", 0, "k in monthly: 8 of 10 left, full THEN (node a)", ""},
		{"check monthly k --plan pro --cost 38", 0, "allowed, 60 of 100 left, 40 used, full THEN (limit monthly, plan pro, node a)", ""},
		{"check calls,monthly k --plan pro --costs 1,50", 0, "allowed, 3 of 5 left (limit calls, node a)\n" +
			"  calls: allowed, 3 of 5 left\n  monthly, plan pro: allowed, 10 of 100 left, 90 used, full THEN", ""},
		{"check calls,monthly k --plan pro --costs 1,50", 1, "denied, 10 of 100 left, 90 used, again THEN (limit monthly, plan pro, node a)\n" +
			"  calls: not charged, 3 of 5 left\n  monthly, plan pro: denied, 10 of 100 left, 90 used, again THEN", ""},
		{"check monthly k --plan pro --costs 30 --charge", 0,
			"charged, 120 of 100 used, … THEN (limit monthly, plan pro, node a)", ""},
		{"check calls,monthly k --plan pro --costs=-1,-115", 0, "allowed, 4 of 5 left (limit calls, node a)\n" +
			"  calls: allowed, 4 of 5 left\n  monthly, plan pro: allowed, 95 of 100 left, 5 used, full THEN", ""},
		{"key show monthly k --plan pro", 0, "k in monthly, plan pro: 95 of 100 left, 5 used, full THEN (node a)", ""},
		{"key show monthly k --plan gold", 0, "k in monthly: 5 of 10 left, 5 used, full THEN (node a)", `plan "gold" did not apply`},
		{"key reset monthly k --plan pro", 0, "k in monthly, plan pro: 100 of 100 left, 0 used, full THEN (node a)\nerased its usage of 5", ""},
		{"check monthly big --cost 500 --plan pro", 0, "allowed, unlimited, 500 used (limit monthly, plan vip, node a)", `plan "pro" did not apply`},
		{"key show monthly big", 0, "big in monthly, plan vip, by the override for big: unlimited, 500 used (node a)", ""},
		{"check monthly new --anchor-day 17", 0, "allowed, 9 of 10 left, 1 used, full THEN (limit monthly, node a)", ""},

		{"check calls,monthly k --costs 1", 2, "", "costs: "},
		{"check calls,monthly k --costs 1,x", 2, "", "--costs"},
		{"check calls,monthly k --costs 1,1 --cost 1", 2, "", "--cost … --costs"},
		{"check monthly k --plan \xff", 2, "", "UTF-8"},
		{"check monthly k --anchor-day 0", 2, "", "anchor_day: "},
		{"check monthly k --anchor-day x", 2, "", "--anchor-day"},
		{"check calls k --anchor-day 17", 2, "", "anchor_day: "},
		{"key show calls k --anchor-day 17", 1, "", "anchor_day: "},
		{"key show monthly k", 0, "k in monthly, plan pro: 100 of 100 left, 0 used, full THEN (node a)", ""},
	})
}

// A commandStep is a command line and its result. In the output, THEN stands for a time.
type commandStep struct {
	line        string
	code        int
	out, errors string // for expectText and expectPart
}

func runSteps(t *testing.T, prefix string, steps []commandStep) {
	t.Helper()
	times := regexp.MustCompile(`(at \d{4}-\S+ \S+ [\w+-]+|(in|wait of) \d[\w.]*)`)
	for _, c := range steps {
		var out, errs strings.Builder
		code := run(t.Context(), strings.Fields(prefix+c.line), &out, &errs)
		got := times.ReplaceAllString(strings.TrimSuffix(out.String(), "\n"), "THEN")
		got, _, _ = strings.Cut(got, "\n\nrule:") // TestSupportExplainsADenial in test/e2e/events has the rest
		if code != c.code || c.errors == "" && errs.Len() > 0 {
			t.Errorf("%s: exit code %d, expected %d; errors %q", c.line, code, c.code, &errs)
		}
		expectText(t, c.line, got, c.out)
		expectPart(t, c.line+" (stderr)", errs.String(), c.errors)
	}
}
