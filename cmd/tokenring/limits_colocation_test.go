package main

import (
	"os"
	"strings"
	"testing"
)

func TestEditsOfColocatedLimits(t *testing.T) {
	const vendor = `limits:
  - {name: tokens, quota: 200k/day, max_pause: 10m}
  - {name: requests, rate: 500/m, colocate_with: tokens}
  - {name: paced, rate: 1/s, max_wait: 1m}
`
	t.Chdir(t.TempDir())
	for name, text := range map[string]string{
		"apart.yaml":    strings.Replace(vendor, ", colocate_with: tokens", "", 1),
		"dangling.yaml": strings.Replace(vendor, "name: tokens", "name: other", 1),
		"waits.yaml":    strings.Replace(vendor, "colocate_with: tokens", "colocate_with: paced", 1),
	} {
		if err := os.WriteFile(name, []byte(text), 0o600); err != nil {
			t.Fatal(err)
		}
	}
	for _, c := range []struct {
		args string
		code int
		want string // is printed once, up to its first ellipsis
	}{
		{"get requests", 0, "requests: 500/m, burst 500, colocate_with: tokens\n"},
		{"get -o yaml", 0, "    max_pause: 10m\n"},
		{"get -o yaml", 0, "    colocate_with: tokens\n"},
		{"set tokens --burst 0", 0, "denies everything, max_pause: 10m"},
		{"set tokens --unlimited", 0, "unlimited, max_pause: 10m"},
		{"set u --unlimited --max-pause 1m", 0, "warning: max_pause: …"},
		{"set requests --unset colocate-with", 0, "warning: colocate_with: …"},
		{"set requests --colocate-with paced", 0, `"requests" and "paced" …`},
		{"apply apart.yaml", 0, "warning: requests: colocate_with: …"},
		{"apply apart.yaml --dry-run", 0, "warning: requests, once applied: colocate_with: …"},
		{"apply waits.yaml", 0, "cannot wait"},

		{"rm tokens", 1, `limit "tokens" …"requests"`},
		{"set tokens --secret", 1, "tokenring: …secret"},
		{"set paced --colocate-with requests", 1, "chains are not followed"},
		{"set tokens --concurrent 2", 1, "--unset max-pause"},
		{"set tokens --max-pause 0", 1, "remove it with --unset max-pause"},
		{"apply dangling.yaml", 1, `dangling.yaml:3: limits[1].colocate_with: "tokens" is not defined`},
	} {
		addr, _ := startRegistry(t, vendor)
		code, out, errs := runAt(t, addr, "--admin", strings.Fields("limits "+c.args)...)
		expectPart(t, c.args, out+errs, c.want, addr, "ADDR")
		start, _, _ := strings.Cut(c.want, ellipsis)
		if code != c.code || strings.Count(out+errs, start) != 1 {
			t.Errorf("%s: exit code %d, output %q, errors %q, want %q", c.args, code, out, errs, c.want)
		}
	}
	addr, _ := startRegistry(t, vendor)
	if got := completions(t, "limits", "set", "paced", "--admin", addr, "--colocate-with", ""); !strings.Contains(got, "requests tokens") {
		t.Errorf("the shell is offered %q", got)
	}
}
