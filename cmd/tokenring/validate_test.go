package main

import (
	"bytes"
	"os"
	"strings"
	"testing"

	"github.com/tokenring/tokenring/test/support/golden"
)

func TestValidateForEnvoy(t *testing.T) {
	t.Chdir(t.TempDir())
	configMap(t, "good", "..1", map[string]string{"a": domainFile("a", "1"), "b": domainFile("b", "1")})
	directory(t, "bad")
	file(t, "bad/a", "domain: a\nfoo: 1\nbar: 1\n")
	file(t, "bad/b", "descriptors: []\n")
	directory(t, "twice")
	file(t, "twice/a", domainFile("a", "1"))
	file(t, "twice/b", domainFile("a", "1"))
	file(t, "json", `{"domain": "a", "descriptors": [{"key": "x"}]}`)
	file(t, "several", domainFile("a", "1")+"---\n"+domainFile("b", "1"))
	file(t, "broken", "domain: a\ndescriptors: [\n")
	file(t, "both", "limits: []\ndomain: a\n")
	file(t, "neither", "limit: []\n")
	directory(t, "empty")
	for _, c := range []struct {
		path         string
		code         int
		stdout, errs string // beginnings
		json         string // beginning
	}{
		{"good", 0, "valid: 2 domains, 2 limits\n", "", `{"valid":true,"domains":2,"limits":2}`},
		{"good/a", 0, "valid: 1 domain, 1 limit\n", "", `{"valid":true,"domains":1,"limits":1}`},
		{"json", 0, "valid: 1 domain, 0 limits\n", "", `{"valid":true,"domains":1,"limits":0}`},
		{"several", 0, "valid: 1 domain, 1 limit\n", "warning: several:3: ",
			`{"valid":true,"domains":1,"limits":1,"warnings":[{"file":"several","line":3,`},
		{"bad", 1, "", "bad/a:2: ", `{"valid":false,"domains":0,"limits":0,"faults":[{"file":"bad/a","line":2,`},
		{"twice", 1, "", "twice/b:1: domain: ", `{"valid":false,"domains":0,"limits":0,"faults":[{"file":"twice/b","line":1,"field":"domain",`},
		{"broken", 1, "", "broken:", `{"valid":false,"domains":0,"limits":0,"faults":[{"file":"broken",`},
		{"both", 1, "", "both:2: ",
			`{"valid":false,"limits":0,"overrides":0,"faults":[{"line":2,`},
		{"neither", 1, "", "neither:1: ", `{"valid":false,"limits":0,"overrides":0,"faults":[{"line":1,`},
		{"empty", 1, "", "tokenring: empty has no files\n", ""},
	} {
		var out, errs bytes.Buffer
		code := run(t.Context(), []string{"validate", c.path}, &out, &errs)
		if code != c.code || !strings.HasPrefix(out.String(), c.stdout) || !strings.HasPrefix(errs.String(), c.errs) || (c.errs == "") != (errs.Len() == 0) {
			t.Errorf("%s: exit code %d, output %q, errors\n%s", c.path, code, &out, &errs)
		}
		out.Reset()
		code = run(t.Context(), []string{"validate", c.path, "-o", "json"}, &out, &errs)
		if code != c.code || !strings.HasPrefix(out.String(), c.json) || (c.json == "") != (out.Len() == 0) {
			t.Errorf("%s: exit code %d, JSON %s", c.path, code, &out)
		}
	}
	for _, path := range []string{"several", "both", "neither"} {
		var out, errs bytes.Buffer
		run(t.Context(), []string{"validate", path}, &out, &errs)
		golden.Text(t, path, errs.String())
	}
}

func TestValidateSettings(t *testing.T) {
	t.Chdir(t.TempDir())
	write := func(name, text string) {
		if err := os.WriteFile(name, []byte(text), 0o600); err != nil {
			t.Fatal(err)
		}
	}
	write("good.yaml", "limits: [{name: a, rate: 1/s}]\n")
	write("odd.yaml", "limits: [{name: a, quota: 1/24h, timezone: Asia/Tokyo}]\n")
	write("rules.yaml", "{domain: d, descriptors: [{key: k, rate_limit: {unit: hour, requests_per_unit: 010}}]}\n")
	write("redis.yaml", "limits: [{name: a, rate: 1/s, on_failure: redis}]\n")
	for _, c := range []struct{ text, said, json string }{
		{"limits: good.yaml\n", "valid: settings file\n", `{"valid":true}`},
		{"\ufeffcluster: shop\r\n", "valid: settings file\n", `{"valid":true}`},
		{"cluster: shop\nmax-keys: many\n", "c.yaml:2: max-keys: ", `{"valid":false,"faults":[{"line":2,"message":"max-keys: `},
		{"cluster: shop\nmax_keys: 5\n", `c.yaml:2: "max_keys" is not a field: did you mean max-keys?`, `{"valid":false,`},
		{"log_level: warn\n", `c.yaml:1: "log_level" is not a field: did you mean log-level?`, `{"valid":false,`},
		{"limits: odd.yaml\n", "warning: odd.yaml:1: limits[0].timezone: has no effect", `{"valid":true,"warnings":[{"file":"odd.yaml","line":1,`},
		{"envoy-config: rules.yaml\n", "warning: rules.yaml:1: ", `{"valid":true,"warnings":[{"file":"rules.yaml","line":1,`},
		{"limits: absent.yaml\n", "c.yaml:1: limits: ", `{"valid":false,`},
		{"limits: redis.yaml\n", "redis.yaml:1: limits[0]: ", `{"valid":false,"faults":[{"line":0,"message":"redis.yaml:1: `},
		{"cluster: shop\nlimits: []\n", `c.yaml:1: "cluster" is not a field: expected limits`, `{"valid":false,"limits":0,`},
	} {
		write("c.yaml", c.text)
		for format, want := range map[string]string{"text": c.said, "json": c.json} {
			var out bytes.Buffer
			code := run(t.Context(), []string{"validate", "c.yaml", "-o", format}, &out, &out)
			if (code == 0) != strings.HasPrefix(c.json, `{"valid":true`) || !strings.HasPrefix(out.String(), want) {
				t.Errorf("%q: exit code %d, %s, want %s", c.text, code, &out, want)
			}
		}
	}
}
