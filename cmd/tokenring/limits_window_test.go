package main

import (
	"encoding/json"
	"os"
	"regexp"
	"strings"
	"testing"
	"time"

	"github.com/tokenring/tokenring/cmd/tokenring/internal/adminapi"
	"github.com/tokenring/tokenring/test/support/golden"
)

const guardedLimits = `limits:
  - {name: login, window: 5/15m, lockout: 30m}
  - {name: vendor, rate: 50/s, burst: 1, max_wait: 5s}
  - name: sms
    window: 3/day
    plans: {pro: {window: 30/day}}
    overrides: [{key: own, window: 9/week}, {key: banned, burst: 0, expires: 2099-01-01, then: {window: 1/day}}]
`

func TestEditsOfWindowsAndOptions(t *testing.T) {
	for _, c := range []struct {
		args string
		code int
		want string // a part of what is printed
	}{
		{"get login", 0, "login: window 5/15m, lockout: 30m\n"},
		{"get", 0, "plan pro: window 30/24h"},
		{"get sms", 0, "then window 1/24h"},
		{"set login --window 10/hour", 0, "login: window 10/1h, lockout: 30m (before: window 5/15m, lockout: 30m)"},
		{"set login --rate 5/m", 0, "login: 5/m, burst 5, lockout: 30m (before"},
		{"set login --unset lockout", 0, "login: window 5/15m (before"},
		{"set login --key k --window 50/1h", 0, "login for k: window 50/1h (new)"},
		{"set vendor --burst 0", 0, "vendor: 50/s, burst 0, …, max_wait: 5s"},
		{"set vendor --window 50/s --unset max-wait", 0, "vendor: window 50/1s (before: 50/s, burst 1, max_wait: 5s)"},
		{"set sms --plan team --window 10/day", 0, "sms plan team: window 10/24h (new)"},
		{"set sms --key own --unlimited --expires 2099-01-01", 0, "then window 9/7d"},

		{"set vendor --quota 5/day", 1, "max_wait…--unset max-wait"},
		{"set login --concurrent 5", 1, "--unset lockout"},
		{"set login --unlimited", 1, "--unset lockout"},
		{"set login --max-wait 5s", 1, "the limit has a window"},
		{"set login --lockout 0", 1, "remove it with --unset lockout"},
		{"set login --burst 5", 1, "change that with --window"},
		{"set login --window 5/m --rate 5/m", 1, "--rate … --window"},
		{"set login --window 100/month", 1, "100/30d, or quota: 100/month"},
		{"set login --key k --lockout 1h", 1, "--lockout … --key"},
		{"set sms --plan pro --window 30/h", 1, "has another length"},
		{"set sms --window 3/h", 1, "…--plans"},
		{"set sms --rate 3/h --unset plans", 1, "overrides…window…rate"},
	} {
		addr, r := startRegistry(t, guardedLimits)
		before := r.Set()
		code, printed := limitsAt(t, addr, c.args)
		if changes := c.code == 0 && strings.HasPrefix(c.args, "set"); code != c.code || (r.Set() != before) != changes {
			t.Errorf("%s: exit code %d and\n%s\nexpected %d and\n%s", c.args, code, printed, c.code, c.want)
		}
		expectPart(t, c.args, printed, c.want)
	}
}

func TestExportOfWindowsAndOptions(t *testing.T) {
	t.Chdir(t.TempDir())
	addr, _ := startRegistry(t, guardedLimits)
	_, export := limitsAt(t, addr, "get -o yaml")
	for _, c := range []struct{ file, args, want string }{
		{export, "apply --prune --dry-run l.yaml", "0 to create, 0 to change, 0 to delete"},
		{strings.Replace(export, "30/24h", "40/24h", 1), "apply --dry-run l.yaml", "sms plan pro: window 40/24h (before: window 30/24h)"},
		{strings.Replace(export, "    lockout: 30m\n", "", 1), "apply l.yaml", "login: window 5/15m (before: window 5/15m, lockout: 30m)\n1 changed"},
	} {
		if err := os.WriteFile("l.yaml", []byte(c.file), 0o600); err != nil {
			t.Fatal(err)
		}
		if code, printed := limitsAt(t, addr, c.args); code != 0 || !strings.Contains(printed, c.want) {
			t.Errorf("%s: exit code %d and\n%s\nexpected %s for\n%s", c.args, code, printed, c.want, c.file)
		}
	}
}

func TestKeyResetEndsALockout(t *testing.T) {
	useNode(t, "limits: [{name: login, window: 2/15m, lockout: 30m}]")
	for _, c := range []struct{ line, want string }{ // the text of a group is in the golden file
		{"check login k --cost 2", "^allowed"},
		{"key show login k", `^k in login: 0 of 2 left, (\D+) in 1\dm`},
		{"check login k", "^denied"},
		{"key show login k", `^k in login: locked out, unlocks in [23]\dm[\d.]+s \(node a\)`},
		{"key reset login k", `^k in login: 2 of 2 left \(node a\)`},
		{"check login k", "^allowed"},
	} {
		var out strings.Builder
		run(t.Context(), strings.Fields(c.line), &out, &out)
		match := regexp.MustCompile(c.want).FindStringSubmatch(out.String())
		if match == nil {
			t.Errorf("%s prints %q, expected %s", c.line, &out, c.want)
		} else if len(match) > 1 {
			golden.Text(t, c.line, match[1])
		}
	}
}

func TestDescriptionOfKeys(t *testing.T) {
	for members, want := range map[string]string{
		`"reset_after_ms":5000,"reserved_for_ms":3000`:         "0 of 2 left, full in 5s, … 3s",
		`"reset_after_ms":60000,"locked_for_ms":1500,"used":1`: "locked out, unlocks in 1.5s, 1 of 2 used, full in 1m0s",
		`"reset_after_ms":7200000,"locked_for_ms":7200000`:     "locked out, unlocks at 1970-01-01 02:00:00 UTC",
	} {
		var k adminapi.KeyState
		err := json.Unmarshal([]byte(`{"allowed":true,"burst":2,`+members+"}"), &k)
		if err != nil {
			t.Fatal(err)
		}
		expectText(t, members, describeKey(&k, false, time.Unix(0, 0).UTC()), want)
	}
}
