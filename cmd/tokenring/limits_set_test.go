package main

import (
	"encoding/json"
	"fmt"
	"os"
	"strings"
	"testing"

	"github.com/tokenring/tokenring/node/limits"
)

// fieldSamples has a value for each field, as it is typed and as the admin API shows it, and what else the limit needs.
var fieldSamples = map[string]struct{ typed, shown, with string }{
	"rate":          {"1k/minute", "1000/m", ""},
	"burst":         {"2k", "2000", "rate=1/s"},
	"quota":         {"10_000/Day", "10000/day", ""},
	"timezone":      {"Asia/Tokyo", "Asia/Tokyo", "quota=5/day"},
	"concurrent":    {"4", "4", ""},
	"hold":          {"10min", "10m", "concurrent=4"},
	"window":        {"5/15Min", "5/15m", ""},
	"max_wait":      {"90sec", "1m30s", "rate=1/s"},
	"lockout":       {"1w", "7d", "window=5/15m"},
	"max_pause":     {"10min", "10m", "rate=1/s"},
	"colocate_with": {"default", "default", "rate=1/s"},
	"unlimited":     {"true", "true", ""},
	"on_failure":    {"deny", "deny", "rate=1/s"},
	"identify":      {"header:x-user", "header:X-User", "rate=1/s"},
	"secret":        {"true", "true", "rate=1/s"},
	"shadow":        {"true", "true", "rate=1/s"},
	"plans":         {`{"pro":{"quota":"1k/Day"}}`, `{"pro":{"quota":"1000/day"}}`, "quota=5/day"},
	"plan_from":     {"header:x-plan", "header:X-Plan", `rate=1/s plans={"pro":{"unlimited":true}}`},
	"plan":          {"pro", "pro", ""},
	"anchor_day":    {"17", "17", "quota=5/month"},
	"keep_usage":    {"1w", "7d", "quota=5/week"},
	"notify_at":     {"[100, 80]", "[80,100]", "quota=5/week"},
	"then":          {`{"quota":"1k/Month"}`, `{"quota":"1000/month"}`, "quota=5/month expires=2099-03-01"},
	"expires":       {"2099-03-01", "2099-03-01T00:00:00Z", "quota=5/month"},
}

// Each row of the field table works in a file, in JSON and as a flag, for limits and, if its scope allows, for overrides.
func TestEveryField(t *testing.T) {
	for f := range limits.Fields(anyScope) {
		t.Run(f.Name, func(t *testing.T) {
			sample, ok := fieldSamples[f.Name]
			if !ok {
				t.Fatal("the field has no sample")
			}
			members, flags, text := map[string]any{}, []string{}, ""
			for _, field := range append(strings.Fields(sample.with), f.Name+"="+sample.typed) {
				name, value, _ := strings.Cut(field, "=")
				if members[name] = value; name == "plans" || name == "then" {
					members[name] = json.RawMessage(value)
				}
				flags, text = append(flags, "--"+strings.ReplaceAll(name, "_", "-")+"="+value), text+", "+name+": "+value
			}
			body, _ := json.Marshal(members)
			of := "unlimited: true" // the limit of the overrides
			if f.Kind == "" {
				of = "quota: 1/month, anchor_day: 1, plans: {pro: {unlimited: true}}"
			}
			addr, r := startRegistry(t, "limits: [{name: open, "+of+"}]")
			cli := func(args ...string) (int, string, string) {
				return runAt(t, addr, "--admin", append([]string{"limits"}, args...)...)
			}
			shows := func(what, answer string) {
				t.Helper()
				var s limits.Spec
				if err := json.Unmarshal([]byte(answer), &s); err != nil || f.Of(&s).String() != sample.shown {
					t.Errorf("%s: %s (%v), want %s", what, answer, err, sample.shown)
				}
			}

			fileErr, jsonErr := r.Apply("", []byte("limits: [{name: file"+text+"}]"), false), r.PutLimit("", "json", body)
			code, out, errs := cli(append([]string{"set", "flag"}, flags...)...)
			if valid := f.Scope&limits.InLimit != 0; (fileErr == nil) != valid || (jsonErr == nil) != valid || (code == 0) != valid {
				t.Fatalf("in a limit: file %v, JSON %v, exit code %d, errors %q, want valid: %t", fileErr, jsonErr, code, errs, valid)
			} else if valid {
				if errs != "" || !strings.Contains(out, sample.shown) && !strings.Contains(out, strings.TrimSuffix(f.Name, "s")) {
					t.Errorf("output %q, errors %q", out, errs)
				}
				for _, name := range []string{"file", "json", "flag"} {
					_, answer, _ := cli("get", name, "-o", "json")
					shows(name, answer)
				}
				other := "--shadow"
				if f.Name == "shadow" {
					other = "--secret"
				}
				_, answer, _ := cli("set", "file", other, "-o", "json")
				shows("after an edit of another field", answer)

				reload := func(more string) {
					file, err := limits.Parse([]byte("limits: [{name: open, "+of+"}, {name: merged"+text+more+"}]"), limits.Allow)
					if err != nil {
						t.Fatal(err)
					}
					r.Reload(file)
				}
				reload("")
				cli("set", "merged", other)
				if f.Name == "on_failure" {
					reload(", identify: header:X-User")
				} else {
					reload(", on_failure: deny")
				}
				_, answer, _ = cli("get", "merged", "-o", "json")
				shows("after a command and the file have changed other fields", answer)
			}

			_, fileErr = limits.Parse(fmt.Appendf(nil, "limits: [{name: a, %s, overrides: [{key: k%s}]}]", of, text), limits.Allow)
			jsonErr = r.PutOverride("", limits.ID{Limit: "open", Key: "json"}, body)
			code, answer, _ := cli(append([]string{"set", "open", "--key", "flag", "-o", "json"}, flags...)...)
			if valid := f.Scope&limits.InOverride != 0; (fileErr == nil) != valid || (jsonErr == nil) != valid || (code == 0) != valid {
				t.Errorf("in an override: file %v, JSON %v, exit code %d, want valid: %t", fileErr, jsonErr, code, valid)
			} else if valid {
				shows("override", answer)
			}
		})
	}
}

func TestWarningsOfCommands(t *testing.T) {
	t.Chdir(t.TempDir())
	const file = "limits:\n- {name: a, quota: 5/12h, timezone: Asia/Tokyo}\n"
	if err := os.WriteFile("l.yaml", []byte(file), 0o600); err != nil {
		t.Fatal(err)
	}
	for args, want := range map[string]string{
		"set daily --quota 5/24h":            `warning: timezone: …"5/24h"…`,
		"set daily --key vip --quota 5/7d":   `warning: quota: "5/168h" …`,
		"set api --key pro:* --rate 5/s":     "warning: --key …*…",
		"apply l.yaml":                       "warning: l.yaml:2: limits[0].timezone: …",
		"apply l.yaml --dry-run":             "warning: l.yaml:2: limits[0].timezone: …",
		"set daily --key vip --quota 5/week": "",
	} {
		addr, _ := startRegistry(t, someLimits+otherKinds)
		code, _, errs := runAt(t, addr, "--admin", strings.Fields("limits "+args)...)
		if code != 0 || strings.Count(errs, "\n") != min(len(want), 1) {
			t.Errorf("%s: exit code %d, errors %q, want %q", args, code, errs, want)
		}
		expectText(t, args, errs, want)
	}
}
