// Package envoy tests Envoy's rate limit service on three real nodes, with a client that asks as Envoy does.
package envoy

import (
	"context"
	"fmt"
	"os"
	"path/filepath"
	"regexp"
	"strings"
	"testing"

	rlsv3 "github.com/envoyproxy/go-control-plane/envoy/service/ratelimit/v3"
	typev3 "github.com/envoyproxy/go-control-plane/envoy/type/v3"

	"github.com/tokenring/tokenring/test/internal/fixture"
	"github.com/tokenring/tokenring/test/support/harness"
	"github.com/tokenring/tokenring/test/support/wait"
)

// A step asks about descriptors, and wants the answer as describe writes it.
type step struct {
	hits        uint32
	descriptors []string
	want        string
}

func steps(hits uint32, descriptor string, wants ...string) (all []step) {
	for _, want := range wants {
		all = append(all, step{hits, []string{descriptor}, want})
	}
	return all
}

// The answers are those of the reference server, through any node, except that who is denied loses nothing.
func TestAnswers(t *testing.T) {
	c := startCluster(t, configFile(t, config))
	ask := callersOf(t, c.Nodes()...)
	user := func(of string, hits uint32, left ...int) (all []step) { // left below 0 is a denial
		for _, n := range left {
			want := fmt.Sprintf("OK: OK %d/5 DAY per-user", n)
			if n < 0 {
				want = "OVER_LIMIT: OVER_LIMIT 0/5 DAY per-user"
			}
			all = append(all, step{hits, []string{of}, want})
		}
		return all
	}
	join := func(lists ...[]step) (all []step) {
		for _, l := range lists {
			all = append(all, l...)
		}
		return all
	}
	for _, c := range []struct {
		name  string
		steps []step
	}{
		{"1 and 2: five a day", user("user=u1", 0, 4, 3, 2, 1, 0, -1)},
		{"4: nothing matches", steps(0, "colour=red", "OK: OK")},
		{"4: longer than the rule", steps(0, "user=u1,x=y", "OK: OK")},
		{"5: the last entry counts", join(steps(0, "tenant=t", "OK: OK"),
			steps(0, "tenant=t,method=POST", "OK: OK 0/1 DAY", "OVER_LIMIT: OVER_LIMIT 0/1 DAY"), steps(0, "tenant=s,method=POST", "OK: OK 0/1 DAY"))},
		{"7: none are allowed", join(steps(0, "user=ban", "OVER_LIMIT: OVER_LIMIT 0/0 DAY"), steps(0, "user=ban own=0", "OVER_LIMIT: OVER_LIMIT 0/0 DAY"),
			steps(0, "user=ban back=1", "OK: OK 0/0 DAY"))},
		{"9: several hits", join(user("user=u2", 3, 2), user("user=u2", 2, 0))},
		{"a cost that is reported afterwards and does not fit", join(user("user=u16", 0, 4), user("user=u16", 6, -1), user("user=u16", 0, -1))},
		{"such a cost counts for every descriptor", []step{
			{3, []string{"user=u17", "path=/api/y"}, "OVER_LIMIT: OK 2/5 DAY per-user OVER_LIMIT 0/2 DAY"},
			{0, []string{"user=u17", "path=/api/y"}, "OVER_LIMIT: OK 2/5 DAY per-user OVER_LIMIT 0/2 DAY"},
		}},
		{"10: no hits are one", user("user=u3", 0, 4)},
		{"11: looks", join(user("user=u4 own=0", 0, 5, 5), user("user=u4 own=0", 4, 5))},
		{"12: hits of the descriptor", user("user=u5 own=2", 4, 3)},
		{"13: a look at an empty bucket", join(user("user=u6 own=5", 0, 0), user("user=u6 own=0", 0, 0))},
		{"14: debt", join(user("user=u7 own=7", 0, -1), user("user=u7 own=0", 0, -1))},
		{"15: hits given back", join(user("user=u8 own=5", 0, 0), user("user=u8 back=2", 0, 2), user("user=u8 back=10", 0, 5))},
		{"16: two descriptors", []step{
			{0, []string{"user=u9", "path=/api/x"}, "OK: OK 4/5 DAY per-user OK 1/2 DAY"},
			{0, []string{"user=u9", "path=/api/x"}, "OK: OK 3/5 DAY per-user OK 0/2 DAY"},
			{0, []string{"user=u9", "path=/api/x"}, "OVER_LIMIT: OK 3/5 DAY per-user OVER_LIMIT 0/2 DAY"},
			{0, []string{"user=u9"}, "OK: OK 2/5 DAY per-user"},
		}},
		{"17: shadow mode", steps(0, "trial=a", "OK: OK 0/1 DAY", "OK: OK 0/1 DAY shadow_over_limit")},
		{"19: a rule that replaces another one", []step{
			{0, []string{"user=u10", "gold=g"}, "OK: OK OK 8/9 DAY"},
			{0, []string{"user=u10"}, "OK: OK 4/5 DAY per-user"},
		}},
		{"20: a limit of the caller", steps(0, "user=u11 limit=7", "OK: OK 6/7 HOUR")},
		{"22: a wildcard has a bucket for each value", join(
			steps(0, "path=/api/a", "OK: OK 1/2 DAY", "OK: OK 0/2 DAY", "OVER_LIMIT: OVER_LIMIT 0/2 DAY"), steps(0, "path=/api/b", "OK: OK 1/2 DAY"))},
		{"23: or one for all", join(steps(0, "path=/pool/a", "OK: OK 2/3 DAY"), steps(0, "path=/pool/b", "OK: OK 1/3 DAY"),
			steps(0, "path=/pool/c", "OK: OK 0/3 DAY"), steps(0, "path=/pool/d", "OVER_LIMIT: OVER_LIMIT 0/3 DAY"))},
		{"24: quota mode", []step{
			{0, []string{"model=a", "model=b"}, "OK: OK 0/1 DAY OK 1/2 DAY"},
			{0, []string{"model=a", "model=b"}, "OK: OVER_LIMIT 0/1 DAY OK 0/2 DAY"},
			{0, []string{"model=a", "model=b"}, "OVER_LIMIT: OVER_LIMIT 0/1 DAY OVER_LIMIT 0/2 DAY"},
		}},
		{"a long path", steps(0, "path=/api/"+strings.Repeat("x", 5000), "OK: OK 1/2 DAY", "OK: OK 0/2 DAY", "OVER_LIMIT: OVER_LIMIT 0/2 DAY")},
	} {
		t.Run(c.name, func(t *testing.T) {
			for i, s := range c.steps {
				if got := ask.ask(s.hits, s.descriptors...); got != s.want {
					t.Errorf("step %d, %s with %d hits: %s, want %s", i+1, s.descriptors, s.hits, got, s.want)
				}
			}
		})
	}
	t.Run("6 and 8: unlimited and exempt", func(t *testing.T) {
		for range 100 {
			if got := ask.ask(0, "user=vip", "user=free"); got != "OK: OK 4294967295 OK" {
				t.Fatal(got)
			}
		}
	})
	t.Run("3, 4, 20 and 21: domains and errors", func(t *testing.T) {
		unknown := requestOf(t, 0, "user=u1", "user=u1 limit=7")
		unknown.Domain = "nope"
		if m, err := ask.call(unknown); err != nil || describe(m) != "OK: OK OK" {
			t.Errorf("an unknown domain: %v, %v", m, err)
		}
		unit := requestOf(t, 0, "user=u11 limit=7")
		unit.Descriptors[0].Limit.Unit = typev3.RateLimitUnit_UNKNOWN
		for name, r := range map[string]*rlsv3.RateLimitRequest{
			"domain is empty": {Descriptors: unit.Descriptors}, "no descriptor": {Domain: "shop"}, "unit UNKNOWN": unit,
		} {
			if _, err := ask.call(r); err == nil || !strings.Contains(err.Error(), name) {
				t.Errorf("got the error %v, want one with %q", err, name)
			}
		}
		if got := ask.ask(0, "user=after"); got != "OK: OK 4/5 DAY per-user" {
			t.Errorf("after the errors: %s", got)
		}
	})
	t.Run("operators look at a bucket and fill it", func(t *testing.T) {
		n := c.Nodes()[0]
		ask.ask(0, "user=u14 own=9")
		if got := n.Command("key", "show", "envoy:shop.user", "shop user=u14"); !strings.Contains(got, "0 of 5") {
			t.Errorf("after nine hits: %s", got)
		}
		n.Command("key", "reset", "envoy:shop.user", "shop user=u14")
		if got := ask.ask(0, "user=u14"); got != "OK: OK 4/5 DAY per-user" {
			t.Errorf("after a reset: %s", got)
		}
		ask.ask(0, "path=/pool/a own=3")
		if got := n.Command("key", "show", "envoy:shop.path_/pool/*", "shop path=/pool/z"); !strings.Contains(got, "0 of 3") {
			t.Errorf("a bucket that all values share: %s", got)
		}
		got, err := harness.Do(t.Context(), "DELETE", "http://"+n.Admin+"/v1/keys/envoy:shop.user?key=u14", nil, nil)
		if err != nil || got.Status != 400 || !strings.Contains(string(got.Body), "'shop user=ann'") {
			t.Errorf("a key that no descriptor has: %d %s, %v", got.Status, got.Body, err)
		}
		for range 7 {
			ask.ask(0, "user=u15")
		}
		if got := n.Command("top", "envoy:shop.user"); !strings.Contains(got, "shop user=u15") {
			t.Errorf("the keys denied most are %s", got)
		}
	})
	t.Run("31 and 32: over HTTP", func(t *testing.T) { overHTTP(t, c.Nodes()) })
}

func overHTTP(t *testing.T, nodes []*harness.Node) {
	ctx, cancel := context.WithTimeout(t.Context(), harness.Slow)
	defer cancel()
	const user = `{"domain":"shop","descriptors":[{"entries":[{"key":"user","value":"u13"}]}]}`
	for i, c := range []struct {
		method, path, body string
		status             int
		want               string // a regular expression
	}{
		{"POST", "/json", user, 200, `^{"overallCode":"OK","statuses":\[{"code":"OK","currentLimit":{"name":"per-user","requestsPerUnit":5,"unit":"DAY"},"limitRemaining":4,"durationUntilReset":"\d+s"}\]}$`},
		{"POST", "/json", user, 200, `"limitRemaining":3`},
		{"POST", "/json", user, 200, `"limitRemaining":2`},
		{"POST", "/json", user, 200, `"limitRemaining":1`},
		{"POST", "/json", user, 200, `"unit":"DAY"},"durationUntilReset"`},
		{"POST", "/json", user, 429, `^{"overallCode":"OVER_LIMIT"`},
		{"POST", "/json", "{", 400, `Bad Request.*expected JSON such as {"domain"`},
		{"POST", "/json", `{"domain":"","descriptors":[{}]}`, 400, "Bad Request"},
		{"POST", "/json", `{"domain":"shop","apo":1}`, 400, "Bad Request"},
		{"GET", "/healthcheck", "", 200, "^OK$"},
	} {
		n := nodes[i%len(nodes)]
		got, err := harness.Do(ctx, c.method, "http://"+n.HTTP+c.path, []byte(c.body), nil)
		if err != nil || got.Status != c.status || !regexp.MustCompile(c.want).Match(got.Body) {
			t.Errorf("%s %s: %d %s, %v, want %d and %s", c.path, c.body, got.Status, got.Body, err, c.status, c.want)
		}
	}
}

// Cases 27 to 29: a changed file counts within seconds, and what was used stays used. A faulty one changes nothing.
func TestChangedRules(t *testing.T) {
	path := configFile(t, config)
	c := startCluster(t, filepath.Dir(path))
	ask := callersOf(t, c.Nodes()...)
	for range 3 {
		ask.ask(0, "user=u1")
	}
	write := func(name, text string) {
		fixture.WriteFile(t, filepath.Join(filepath.Dir(path), name), text)
	}
	everywhere := func(what, descriptor, want string) {
		t.Helper()
		wait.For(t, harness.Slow, what, func() bool {
			for range c.Nodes() {
				if ask.ask(0, descriptor) != want {
					return false
				}
			}
			return true
		})
	}
	refused := func(what string) {
		t.Helper()
		for _, n := range c.Nodes() {
			wait.For(t, harness.Slow, n.ID+" to refuse "+what, func() bool { return strings.Contains(n.Log(), what) })
		}
		if got := ask.ask(0, "user=u1 own=0"); got != "OK: OK 5/8 DAY per-user" {
			t.Errorf("after %s was refused: %s", what, got)
		}
	}
	write("shop.yaml", strings.Replace(config, "requests_per_unit: 5", "requests_per_unit: 8", 1))
	everywhere("eight a day", "user=u1 own=0", "OK: OK 5/8 DAY per-user")
	write("more.yaml", "domain: shop\ndescriptors: [{key: colour, rate_limit: {unit: day, requests_per_unit: 1}}]")
	refused("more.yaml")
	write("more.yaml", "domain: more\ndescriptors: [{key: colour, rate_limit: {unit: fortnight, requests_per_unit: 1}}]")
	refused("fortnight")
	write("more.yaml", "domain: more\ndescriptors: [{key: colour, ratelimit: {}}]")
	refused("ratelimit")
	if err := os.Remove(filepath.Join(filepath.Dir(path), "more.yaml")); err != nil {
		t.Fatal(err)
	}
	write("shop.yaml", "domain: shop\ndescriptors: [{key: colour, rate_limit: {unit: day, requests_per_unit: 2}}]")
	everywhere("other rules", "user=u1", "OK: OK")
}

// Callers bring different limits for one key, as routes of one Envoy may. What was used counts for both.
func TestLimitsBroughtByTurns(t *testing.T) {
	c := startCluster(t, configFile(t, config))
	ask := callersOf(t, c.Nodes()...)
	allowed := 0
	for i := range 60 {
		if strings.HasPrefix(ask.ask(0, "user=u1 limit="+[]string{"9", "3"}[i%2]), "OK") {
			allowed++
		}
	}
	if allowed != 9 {
		t.Errorf("%d allowed, want 9", allowed)
	}
	// Within one request they count in their order.
	for _, want := range []string{"OK: OK 2/3 HOUR OK 7/9 HOUR", "OK: OK 0/3 HOUR OK 5/9 HOUR"} {
		if got := ask.ask(0, "user=u2 limit=3", "user=u2 limit=9"); got != want {
			t.Errorf("%s, want %s", got, want)
		}
	}
}
