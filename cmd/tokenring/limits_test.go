package main

import (
	"bytes"
	"encoding/json"
	"fmt"
	"maps"
	"net/http/httptest"
	"regexp"
	"strings"
	"testing"

	"github.com/prometheus/client_golang/prometheus"

	"github.com/tokenring/tokenring/node/limits"
	"github.com/tokenring/tokenring/test/support/alloc"
	"github.com/tokenring/tokenring/transport/admin"
)

// startRegistry runs an admin port with the limits of a file.
func startRegistry(t *testing.T, file string) (addr string, r *limits.Registry) {
	t.Helper()
	set, err := limits.Parse([]byte(file), limits.Allow)
	if err != nil {
		t.Fatal(err)
	}
	r = limits.NewRegistry(limits.RegistryConfig{Node: "node-1", Read: set})
	s := httptest.NewServer(admin.Handler(admin.Config{Metrics: prometheus.NewRegistry(), Limits: r}))
	t.Cleanup(s.Close)
	return s.Listener.Addr().String(), r
}

const someLimits = `limits:
  - {name: api, rate: 100/m, burst: 20, on_failure: deny, overrides: [{key: "user:1", burst: 50}]}
  - {name: banned, burst: 0}
  - {name: blocked, rate: 100/m, burst: 0}
  - {name: never, rate: 0, burst: 5}
  - {name: open, unlimited: true, identify: "header:X-User-Id", shadow: true}
  - {name: plain, rate: 10/s}
`

// otherKinds are limits without a rate, to be added to someLimits.
const otherKinds = `  - {name: daily, quota: 10000/d, timezone: Europe/Berlin, overrides: [{key: vip, quota: 5/week}]}
  - {name: reports, concurrent: 4, hold: 10m}
`

// limits set only changes the settings that its flags name, and prints the result.
func TestLimitsSet(t *testing.T) {
	for _, c := range []struct{ args, want string }{
		{"api --rate 200/m", "api: 200/m, burst 20, on_failure: deny\n  before: 100/m, burst 20, on_failure: deny\n1 override … tokenring limits get api"},
		{"api --burst 30", "api: 100/m, burst 30, on_failure: deny\n  before: 100/m, burst 20, on_failure: deny\n1 override … tokenring limits get api"},
		{"api --rate 0", "api: 0, burst 20, on_failure: deny (before: 100/m, burst 20, on_failure: deny)\n1 override … tokenring limits get api"},
		{"api --on-failure default", "api: 100/m, burst 20 (before: 100/m, burst 20, on_failure: deny)"},
		{"api --burst 20", "api: 100/m, burst 20, on_failure: deny (as before)"},
		{"plain --rate 20/s", "plain: 20/s, burst 20 (before: 10/s, burst 10)"},
		{"plain --rate 20/s --burst 5", "plain: 20/s, burst 5 (before: 10/s, burst 10)"},
		{"plain --burst 0", "plain: 10/s, burst 0, … (before: 10/s, burst 10)"},
		{"plain --unlimited", "plain: unlimited (before: 10/s, burst 10)"},
		{"plain --unlimited=false", "plain: 10/s, burst 10 (as before)"},
		{"plain --shadow --identify header:x-key", "plain: 10/s, burst 10, identify: header:X-Key, shadow: true\n  before: 10/s, burst 10"},
		{"open --rate 5/s", "open: 5/s, burst 5, identify: header:X-User-Id, shadow: true\n  before: unlimited, identify: header:X-User-Id, shadow: true"},
		{"open --shadow=false --identify ip", "open: unlimited (before: unlimited, identify: header:X-User-Id, shadow: true)"},
		{"default --rate 100/s", "default: 100/s, burst 100 (before: 1/s, burst 10)"},
		{"never --rate 1/s", "never: 1/s, burst 5 (before: 0, burst 5)"},
		// If the burst is 0, a new rate has no effect, and the user may not know that.
		{"banned --rate 1/s", "banned: 1/s, burst 0, …\n  before: burst 0, …"},
		{"blocked --rate 1/s", "blocked: 1/s, burst 0, …\n  before: 100/m, burst 0, …"},
		{"blocked --burst 9", "blocked: 100/m, burst 9 (before: 100/m, burst 0, …)"},
		{"blocked --rate= --burst 0", "blocked: burst 0, …\n  before: 100/m, burst 0, …"},
		{"reports --burst 0", "reports: burst 0, … (before: concurrent 4, hold: 10m)"},
		{"new --rate 5/15m", "new: 5/15m, burst 5 (new)"},
		{"new --unlimited", "new: unlimited (new)"},
		{"new --burst 0", "new: burst 0, … (new)"},
		{"api --key user:1 --rate 1/s", "api for user:1: 1/s, burst 50 (before: 100/m, burst 50)"},
		{"api --key user:2 --burst 60", "api for user:2: 100/m, burst 60 (new)"},
		{"open --key user:2 --rate 0 --burst 3", "open for user:2: 0, burst 3 (new)"},

		{"daily --quota 500/month", "daily: quota 500/month, timezone: Europe/Berlin\n  before: quota 10000/day, timezone: Europe/Berlin\n1 override … tokenring limits get daily"},
		{"daily --timezone UTC", "daily: quota 10000/day (before: quota 10000/day, timezone: Europe/Berlin)"},
		{"daily --shadow", "daily: quota 10000/day, timezone: Europe/Berlin, shadow: true\n  before: quota 10000/day, timezone: Europe/Berlin"},
		{"daily --key vip --quota 7/week", "daily for vip: quota 7/week (before: quota 5/week)"},
		{"reports --concurrent 5", "reports: concurrent 5, hold: 10m (before: concurrent 4, hold: 10m)"},
		{"reports --hold 1m", "reports: concurrent 4 (before: concurrent 4, hold: 10m)"},
		{"reports --rate 5/s", "reports: 5/s, burst 5 (before: concurrent 4, hold: 10m)"},
		{"plain --quota 5/15m", "plain: quota 5/15m (before: 10/s, burst 10)"},
		{"new --concurrent 3 --hold 90s", "new: concurrent 3, hold: 1m30s (new)"},

		{"daily --rate 5/s", `! limit "daily" …`},
		{"daily --quota 5/s --rate 5/s", "! --rate … --quota …"},
		{"plain --timezone UTC", "! --timezone requires --quota"},
		{"daily --burst 5", `! --burst …"daily"…10000/day…--quota`},
		{"reports --burst 5", `! --burst …"reports"…concurrent 4…--concurrent`},
		{"daily --key vip --burst 5", "! burst: …"},
		{"plain --hold 5s", "! --hold requires --concurrent"},
		{"plain --concurrent 0", "! --concurrent: …--burst 0"},
		{"plain --quota 5", `! quota: "5" …`},
		{"new --burst 5", `! limit "new" …--rate`},
		{"new --shadow", `! limit "new" …--rate`},
		{"open --burst 5", `! limit "open" …--rate`},
		{"open --unlimited=false", `! limit "open" …--rate`},
		{"new --key k --rate 1/s", `! limit "new" …tokenring limits get`},
		{"open --key k --burst 5", "! rate: is missing: expected N/s"},
		{"api --rate 100", `! rate: "100" …`},
		{"api --identify cookie", `! identify: "cookie" …`},
		{"api --on-failure open", `! …"open"…--on-failure`},
		{"api --unlimited --burst 3", "! --burst … --unlimited …"},
		{"api --key= --burst 3", "! --key is empty"},
		{"api --identify=", "! --identify …"},
		{"api --key k --shadow", "! --shadow … --key"},
		{"api", "! nothing to change"},
		{"a/b --rate 1/s", `! "a/b" is not a name`},
	} {
		addr, r := startRegistry(t, someLimits+otherKinds)
		before := r.Set()
		code, out, errs := runAt(t, addr, "--admin", append([]string{"limits", "set"}, strings.Fields(c.args)...)...)
		out, errs = strings.ReplaceAll(out, " --admin "+addr, ""), strings.ReplaceAll(errs, " --admin "+addr, "")
		if want, wrong := strings.CutPrefix(c.want, "! "); wrong {
			if code != 1 || out != "" || !strings.HasPrefix(errs, "tokenring: ") || r.Set() != before {
				t.Errorf("%s: exit code %d, output %q, errors %q, want %q and no change", c.args, code, out, errs, want)
			}
			expectPart(t, c.args, errs, "tokenring: "+want)
			continue
		}
		if code != 0 || errs != "" {
			t.Errorf("%s: exit code %d, errors %q", c.args, code, errs)
		}
		expectText(t, c.args, out, c.want+"\n")
	}
}

func TestLimitsGet(t *testing.T) {
	addr, r := startRegistry(t, someLimits+otherKinds)
	if err := r.PutLimit("", "plain", []byte("rate: 7/s")); err != nil {
		t.Fatal(err)
	}
	get := func(args ...string) string {
		t.Helper()
		code, out, errs := runAt(t, addr, "--admin", append([]string{"limits", "get"}, args...)...)
		listsPlain := len(args) == 0 // the only limit that differs from the file
		if code != 0 || (errs != "") != listsPlain || strings.Contains(errs, "plain") != listsPlain {
			t.Errorf("%q: exit code %d, errors %q", args, code, errs)
		}
		return regexp.MustCompile(`\d+s ago`).ReplaceAllString(out, "Ns ago")
	}
	const all = "" +
		"NAME     RULE             BURST  OVERRIDES  SOURCE\n" +
		"api      100/m               20          1  file\n" +
		"  on_failure: deny\n" +
		"banned   -                    0          0  file\n" +
		"blocked  100/m                0          0  file\n" +
		"daily    quota 10000/day      -          1  file\n" +
		"  timezone: Europe/Berlin\n" +
		"default  1/s                 10          0  built-in\n" +
		"never    0                    5          0  file\n" +
		"open     unlimited            -          0  file\n" +
		"  identify: header:X-User-Id, shadow: true\n" +
		"plain    7/s                  7          0  command at node-1, Ns ago\n" +
		"reports  concurrent 4         -          0  file\n" +
		"  hold: 10m\n"
	if got := get(); got != all {
		t.Errorf("all limits\n%s\nwant\n%s", got, all)
	}
	const one = "api: 100/m, burst 20, on_failure: deny\nsource: file\n\n" +
		"KEY     RULE   BURST  SOURCE\n" +
		"user:1  100/m     50  file\n"
	if got := get("api"); got != one {
		t.Errorf("one limit\n%s\nwant\n%s", got, one)
	}
	if got := get("api", "-o", "json"); !json.Valid([]byte(got)) || !strings.Contains(got, `"on_failure":"deny"`) {
		t.Errorf("no JSON of api: %s", got)
	}
}

// If a limit has many overrides, the limit stays in sight, and the last line says how many are not shown.
func TestManyOverrides(t *testing.T) {
	alloc.SkipUnderRace(t)
	var file strings.Builder
	file.WriteString("limits:\n- name: api\n  rate: 1/s\n  overrides:\n")
	for i := range 10_000 {
		fmt.Fprintf(&file, "  - {key: 'k%05d', burst: 7}\n", i)
	}
	addr, _ := startRegistry(t, file.String())
	code, out, errs := runAt(t, addr, "--admin", "limits", "get", "api")
	lines := strings.Split(strings.TrimSpace(out), "\n")
	last := "and 9990 more: tokenring limits get api -o yaml --admin " + addr + " shows all"
	if code != 0 || errs != "" || len(lines) > 20 || lines[0] != "api: 1/s, burst 1" || lines[len(lines)-1] != last {
		t.Errorf("exit code %d, errors %q, output\n%s", code, errs, out)
	}
	if _, out, _ = runAt(t, addr, "--admin", "limits", "get", "api", "-o", "yaml"); strings.Count(out, "key: ") != 10_000 {
		t.Errorf("YAML has %d keys", strings.Count(out, "key: "))
	}
}

// Limits that are saved as a file and read again are the same, also with unusual keys.
func TestRoundTrip(t *testing.T) {
	addr, r := startRegistry(t, someLimits+otherKinds)
	for i, key := range []string{"null", "1", "~", "a: b", "#x", " ", "- x", "é\u2028\x00\x7f", "'\"\\", "0x1F", "2020-01-01", "<<", "a\nb\r", "\ufeffx", "\U0001f600", "!!binary x", strings.Repeat("long ", 200)} {
		if err := r.PutOverride("", limits.ID{Limit: "plain", Key: key}, fmt.Appendf(nil, "burst: %d", i)); err != nil {
			t.Fatal(err)
		}
	}
	code, saved, errs := runAt(t, addr, "--admin", "limits", "get", "-o", "yaml")
	if code != 0 || errs != "" {
		t.Fatalf("exit code %d, errors %q", code, errs)
	}
	read, err := limits.Parse([]byte(saved), limits.Allow)
	if err != nil {
		t.Fatalf("%v in\n%s", err, saved)
	}
	if got, want := written(read), written(r.Set()); !maps.Equal(got, want) {
		t.Errorf("saved\n%v\nof\n%v", got, want)
	}
	t.Chdir(t.TempDir())
	file(t, "l.yaml", saved)
	before := r.Set()
	code, out, errs := runAt(t, addr, "--admin", "limits", "apply", "--prune", "l.yaml")
	onlyKeyWarnings := regexp.MustCompile(`^(warning: l.yaml:\d+: \S+\.key: .*\n)+$`).MatchString(errs)
	if code != 0 || out != "0 changed, 9 as before\n" || !onlyKeyWarnings || r.Set() != before {
		t.Errorf("applied again: exit code %d, output %q, errors %q", code, out, errs)
	}
}

func written(s *limits.Set) map[limits.ID]limits.Terms {
	all := map[limits.ID]limits.Terms{}
	for e := range s.Entries() {
		all[e.ID] = e.Terms
	}
	return all
}

func TestLimitsApply(t *testing.T) {
	t.Chdir(t.TempDir())
	file(t, "l.yaml", `limits:
- {name: api, rate: 100/m, burst: 20, on_failure: deny, overrides: [{key: a, burst: 1}, {key: b, burst: 2}]}
- {name: plain, rate: 20/s}
- {name: new, rate: 1/s, overrides: [{key: a, unlimited: true}]}
`)
	file(t, "wrong.yaml", "limits:\n- name: a\n  rate: x\n")
	addr, r := startRegistry(t, someLimits)
	for _, c := range []struct{ args, want string }{
		{"l.yaml", "api: overrides: 2 new, 0 changed, 0 deleted\nnew: 1/s, burst 1 (new)\nnew: overrides: 1 new, 0 changed, 0 deleted\n" +
			"plain: 20/s, burst 20 (before: 10/s, burst 10)\n3 changed, 5 as before\n…: 5; --prune …\n"},
		{"l.yaml --prune", "dropped: api: key \"user:1\": 100/m, burst 50\ndropped: banned: burst 0\ndropped: blocked: 100/m, burst 0\n" +
			"dropped: never: 0, burst 5\ndropped: open: unlimited, identify header:X-User-Id, shadow\n" +
			"api: overrides: 0 new, 0 changed, 1 deleted\nbanned: deleted\nblocked: deleted\nnever: deleted\nopen: deleted\n5 changed, 3 as before\n"},
	} {
		code, out, errs := runAt(t, addr, "--admin", append([]string{"limits", "apply"}, strings.Fields(c.args)...)...)
		if code != 0 || errs != "" {
			t.Errorf("%s: exit code %d, errors %q", c.args, code, errs)
		}
		expectText(t, c.args, out, c.want)
	}
	before := r.Set()
	code, out, errs := runAt(t, addr, "--admin", "limits", "apply", "wrong.yaml")
	if code != 1 || out != "" || !strings.HasPrefix(errs, `tokenring: wrong.yaml:3: limits[0].rate: "x" is not a rate: expected N/s`) || r.Set() != before {
		t.Errorf("a wrong file: exit code %d, output %q, errors %q", code, out, errs)
	}
}

func TestLimitsRemove(t *testing.T) {
	addr, r := startRegistry(t, someLimits)
	for _, c := range []struct {
		args []string
		code int
		want string // the output or the error
		left int    // limits and overrides that are left
	}{
		{[]string{"api", "--key="}, 1, "tokenring: --key …", 8},
		{[]string{"api", "--key", "u"}, 1, `tokenring: limit "api" …"u"…`, 8},
		{[]string{"api", "--key", "user:1"}, 0, "api for user:1 …", 7},
		{[]string{"api"}, 0, "api …", 6},
		{[]string{"api"}, 1, `tokenring: limit "api" …`, 6},
		{[]string{"default"}, 0, "default …", 6},
		{[]string{"open", "-o", "json"}, 0, `{"name":"open","deleted":true,"dropped":["unlimited, identify header:X-User-Id, shadow"]}`, 5},
	} {
		code, out, errs := runAt(t, addr, "--admin", append([]string{"limits", "rm"}, c.args...)...)
		if left := len(written(r.Set())); code != c.code || (out == "") != (code == 1) || (errs == "") != (code == 0) || left != c.left {
			t.Errorf("%q: exit code %d, output %q, errors %q, %d entries left", c.args, code, out, errs, left)
		}
		expectText(t, fmt.Sprint(c.args, c.code), out+errs, c.want+"\n", addr, "ADDR")
	}
}

func TestKey(t *testing.T) {
	const answer = `{"allowed":true,"limit":"api","key":"a b","burst":20,"remaining":19,"retry_after_ms":0,"reset_after_ms":600,"degraded":false,"node":"node-2"}`
	n := &fakeNode{status: 200, body: answer}
	addr := n.start(t)
	for command, method := range map[string]string{"show": "GET", "reset": "DELETE"} {
		code, out, errs := runAt(t, addr, "--admin", "key", command, "api", "a b&c")
		if code != 0 || out != "a b&c in api: 19 of 20 left, full in 600ms (node node-2)\n" || errs != "" || n.got != method+" /v1/keys/api?key=a+b%26c " {
			t.Errorf("%s: exit code %d, output %q, errors %q, the node got %q", command, code, out, errs, n.got)
		}
		if _, out, _ = runAt(t, addr, "--admin", "key", command, "api", "a b", "-o", "json"); out != answer+"\n" {
			t.Errorf("%s: JSON %s", command, out)
		}
	}
	n.body = strings.Replace(answer, `"degraded":false`, `"degraded":true`, 1)
	if code, out, errs := runAt(t, addr, "--admin", "key", "show", "api", "k"); code != 1 || out != "" || !strings.Contains(errs, "try again") {
		t.Errorf("nobody knows: exit code %d, output %q, errors %q", code, out, errs)
	}
}

func TestPrintable(t *testing.T) {
	for key, want := range map[string]string{
		"user:1": "user:1", "a b": "a b", "ä": "ä", "a\x1b[2J": `"a\x1b[2J"`, "\u202ea": `"\u202ea"`,
		" ": `" "`, "a ": `"a "`, "vip  1/s  100": `"vip  1/s  100"`, `"a"`: `"\"a\""`,
	} {
		if got := printable(key); got != want {
			t.Errorf("printable(%q) = %s, want %s", key, got, want)
		}
	}
}

func TestValidate(t *testing.T) {
	t.Chdir(t.TempDir())
	file(t, "good.yaml", someLimits)
	file(t, "bad.yaml", "limits:\n"+strings.Repeat("- {name: a b, rate: 1/s}\n", 30))
	for _, c := range []struct {
		args   []string
		code   int
		stdout string
		errs   int // lines
	}{
		{[]string{"good.yaml"}, 0, "valid: 6 limits, 1 override\n", 0},
		{[]string{"good.yaml", "-o", "json"}, 0, `{"valid":true,"limits":6,"overrides":1}` + "\n", 0},
		{[]string{"bad.yaml"}, 1, "", 31},
		{[]string{"bad.yaml", "-o", "json"}, 1, `{"valid":false,"limits":0,"overrides":0,"faults":[{"line":2,"field":"limits[0].name","message":"\"a b\" is not a name`, 0},
	} {
		var out, errs bytes.Buffer
		code := run(t.Context(), append([]string{"validate"}, c.args...), &out, &errs)
		if code != c.code || !strings.HasPrefix(out.String(), c.stdout) || (c.stdout == "") != (out.Len() == 0) || strings.Count(errs.String(), "\n") != c.errs {
			t.Errorf("%q: exit code %d, output %q, errors\n%s", c.args, code, &out, &errs)
		}
		if c.errs > 0 && !strings.HasPrefix(errs.String(), `bad.yaml:2: limits[0].name: "a b" is not a name`) {
			t.Errorf("%q: errors\n%s", c.args, &errs)
		}
	}
}

func TestDormantOverridesAreListedAndRemoved(t *testing.T) {
	addr, r := startRegistry(t, someLimits)
	if err := r.PutOverride("", limits.ID{Limit: "api", Key: "vip"}, []byte("burst: 7")); err != nil {
		t.Fatal(err)
	}
	r.Reload(limits.Default(limits.Allow))
	for _, c := range []struct {
		args   string
		listed bool
	}{{"get", true}, {"rm api", false}, {"get", false}} {
		code, out, errs := runAt(t, addr, "--admin", strings.Fields("limits "+c.args)...)
		if code != 0 || regexp.MustCompile(`DORMANT OVERRIDES\napi +1\n`).MatchString(out) != c.listed {
			t.Errorf("%s: exit code %d, errors %q, output\n%s", c.args, code, errs, out)
		}
	}
}
