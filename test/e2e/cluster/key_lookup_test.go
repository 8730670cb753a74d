package cluster

import (
	"os/exec"
	"path/filepath"
	"regexp"
	"strings"
	"testing"

	"github.com/tokenring/tokenring/bucket"
	"github.com/tokenring/tokenring/test/internal/fixture"
	"github.com/tokenring/tokenring/test/support/golden"
	"github.com/tokenring/tokenring/test/support/harness"
	"github.com/tokenring/tokenring/test/support/redistest"
	"github.com/tokenring/tokenring/test/support/testneed"
)

const lookupLimits = `limits:
  - {name: api, rate: 0, burst: 1, overrides: [{key: 10.0.0.0/8, burst: 0}]}
  - {name: total, quota: 1/876000h, lockout: 1h}
  - {name: jobs, concurrent: 1, hold: 1h}
  - {name: tokens, quota: 1/876000h, secret: true}
`

// After the commands that key show --all-limits prints have run in a shell, the limits allow the key again.
func TestLookupGivesCommandsThatWork(t *testing.T) {
	const credential, awkward = "sk-made-up", "-it's $HOME;\n\u202e"
	bash, redis := testneed.Program(t, "bash"), redistest.Start(t)
	rules := filepath.Join(t.TempDir(), "envoy.yaml")
	fixture.WriteFile(t, rules, "domain: shop.eu\ndescriptors: [{key: user, rate_limit: {unit: year, requests_per_unit: 1}}]")
	commands := regexp.MustCompile(`(?m)^ +tokenring (.*)$`)
	for backend, flags := range map[string][]string{"cluster": nil, "redis": {"--backend", "redis", "--redis-url", redis.URL()}} {
		t.Run(backend, func(t *testing.T) {
			cluster := harness.Start(t, harness.Config{Nodes: 2, Limits: lookupLimits, Flags: append(flags, "--envoy-config", rules, "--log-level", "debug")})
			cluster.WaitSettled(false)
			n := cluster.Nodes()[0]
			allowed := func(limit, key string) bool {
				if limit == "envoy" {
					call := `{"domain": "shop.eu", "descriptors": [{"entries": [{"key": "user", "value": "` + key + `"}]}]}`
					reply, err := harness.Do(fixture.InTime(t), "POST", "http://"+n.HTTP+"/json", []byte(call), nil)
					return err == nil && reply.Status == 200
				}
				a, err := n.Check(fixture.InTime(t), harness.Check{Limit: limit, Key: key})
				return err == nil && a.Allowed
			}
			lookUp := func(key string) string {
				t.Helper()
				out, err := exec.Command(harness.Binary(t), "key", "show", "--admin", n.Admin, "--all-limits", "--", key).CombinedOutput()
				if err != nil {
					t.Fatalf("lookup of %q: %v: %s", key, err, out)
				}
				return string(out)
			}
			n.Command("key", "ban", "jobs", "203.0.113.0/24", "--for", "2d")
			n.Operate("PUT", "/v1/limits/api/overrides?key=paused", `{"burst": 0, "expires": "2099-01-01"}`)
			for _, c := range []struct {
				key, verdict string
				limits       []string
			}{
				{awkward, "Locked out of total until ", []string{"api", "total", "jobs"}},
				{"203.0.113.7", "Banned from jobs with the network 203.0.113.0/24 until ", []string{"jobs"}},
				{"10.1.2.3", "Blocked in api by an override.\n", []string{"api"}},
				{"paused", "Blocked in api by an override until ", []string{"api"}},
				{credential, "Out of quota in tokens until ", []string{"tokens"}},
				{"ann lee", "Out of quota in envoy:shop.eu.user until ", []string{"envoy"}},
			} {
				for _, limit := range c.limits {
					first := allowed(limit, c.key)
					if first && allowed(limit, c.key) {
						t.Fatalf("%s allows %q twice", limit, c.key)
					}
				}
				shown := lookUp(c.key)
				if !strings.HasPrefix(shown, c.verdict) || strings.Contains(shown, credential) {
					t.Errorf("the lookup of %q prints\n%s\nwant %q first", c.key, shown, c.verdict)
				}
				for _, command := range commands.FindAllStringSubmatch(shown, -1) {
					if out, err := exec.Command(bash, "-c", harness.Binary(t)+" "+command[1]).CombinedOutput(); err != nil {
						t.Errorf("%s: %v: %s", command[0], err, out)
					}
				}
				for _, limit := range c.limits {
					if !allowed(limit, c.key) {
						t.Errorf("%s still denies %q after the commands of\n%s", limit, c.key, shown)
					}
				}
			}
			seen := n.Command("key", "show", "--all-limits", credential, "-o", "json") + n.Operate("GET", "/v1/overview", "") + n.Operate("GET", "/v1/events", "")
			seen += n.Log() + cluster.Nodes()[1].Log() + strings.Join(redis.Client().Keys(t.Context(), "*").Val(), " ")
			if !strings.HasPrefix(seen, `{"key":"`+bucket.Digest(credential)) || strings.Contains(seen, credential) {
				t.Errorf("after lookups of a credential, the nodes show %s", seen)
			}
		})
	}
}

func TestLookupMissesNothingThatDenies(t *testing.T) {
	n := harness.Start(t, harness.Config{Nodes: 1, Limits: `limits:
  - {name: plans, quota: 1000/87600h, plans: {suspended: {burst: 0}}, overrides: [{key: twice, burst: 0}]}
  - {name: total, quota: 1000/876000h}
  - {name: login, window: 1/1h, lockout: 1h}
  - {name: tokens, quota: 1/876000h, identify: "header:Authorization", secret: true}
`}).Nodes()[0]
	allowed := func(c harness.Check) bool {
		a, err := n.Check(fixture.InTime(t), c)
		return err == nil && a.Allowed
	}
	expect := func(parts []string, args ...string) string {
		t.Helper()
		out := n.Command(args...)
		for _, part := range parts {
			if !strings.Contains(out, part) {
				t.Errorf("%v prints\n%s\nwant %q", args, out, part)
			}
		}
		return out
	}
	// lookUp returns the verdict, which is the first line.
	lookUp := func(key string, parts ...string) string {
		t.Helper()
		verdict, _, _ := strings.Cut(expect(parts, "key", "show", "--all-limits", key), "\n")
		return verdict
	}
	for range 3 {
		allowed(harness.Check{Limit: "total", Key: "uneven", Cost: new(int64(350))})
		allowed(harness.Check{Limit: "plans", Key: "late", Plan: "suspended"})
		allowed(harness.Check{Limit: "tokens", Key: "Bearer abc"})
		for _, key := range []string{"203.0.113.7", "::ffff:203.0.113.7", "2001:db8::5"} {
			allowed(harness.Check{Limit: "login", Key: key})
		}
	}
	golden.Text(t, "cost", lookUp("uneven", "Denied", "300", "total uneven 350"))
	n.Command("key", "grant", "total", "uneven", "350")
	lookUp("uneven", "Allowed by every limit")
	golden.Text(t, "plan", lookUp("late", "Denied", "suspended"))
	lookUp("2001:DB8:0:0:0:0:0:5", "Locked out of login")

	n.Command("key", "ban", "plans", "twice", "--for", "1h")
	golden.Text(t, "ban and override", lookUp("twice", "Banned", "key unban", "limits rm"))

	n.Command("key", "grant", "plans", "long", "5000", "--for", "87599h")
	allowed(harness.Check{Limit: "plans", Key: "long", Cost: new(int64(6000))})
	lookUp("long", "--for 3650d plans long 5100")

	expect([]string{`"remaining":0`}, "key", "show", "tokens", "abc", "-o", "json")
	expect([]string{bucket.Digest("Bearer abc")}, "events", "--key", "abc", "-o", "json")
	n.Command("key", "unlock", "login", "203.0.113.7")
	if !allowed(harness.Check{Limit: "login", Key: "203.0.113.7"}) || !allowed(harness.Check{Limit: "login", Key: "::ffff:203.0.113.7"}) {
		t.Error("a spelling of the address stays locked")
	}
}

func TestLookupFailsWithoutAResponse(t *testing.T) {
	redis := redistest.Start(t)
	n := harness.Start(t, harness.Config{Nodes: 1, Limits: lookupLimits, Flags: fixture.RedisMode(redis.URL())}).Nodes()[0]
	redis.Kill()
	out, err := exec.Command(harness.Binary(t), "key", "show", "--all-limits", "ann", "--admin", n.Admin).CombinedOutput()
	for _, want := range []string{"The usage in 5 limits is unknown.", "No response for api, default, jobs, tokens, total.", "no response from Redis"} {
		if err == nil || !strings.Contains(string(out), want) {
			t.Errorf("%v: %s, want a failure and %q", err, out, want)
		}
	}
	if got := n.Metric(`tokenring_checks_total{limit="api",result="allowed"}`); got != 0 {
		t.Errorf("the lookup has counted as %v checks", got)
	}
}
