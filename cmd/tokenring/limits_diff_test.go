package main

import (
	"encoding/json"
	"fmt"
	"strings"
	"testing"

	"github.com/tokenring/tokenring/node/limits"
	"github.com/tokenring/tokenring/transport/admin"
)

func TestDryRun(t *testing.T) {
	const api = "{name: api, rate: 1/s, overrides: [{key: a, burst: 2}, {key: b, burst: 3}]}, {name: old, quota: 1/day}"
	t.Chdir(t.TempDir())
	addr, r := startRegistry(t, "limits: ["+api+", {name: gone, rate: 1/s}]")
	if err := r.PutOverride("", limits.ID{Limit: "gone", Key: "vip"}, []byte("burst: 7")); err != nil {
		t.Fatal(err)
	}
	set, err := limits.Parse([]byte("limits: ["+api+"]"), limits.Allow)
	if err != nil {
		t.Fatal(err)
	}
	r.Reload(set)
	before := r.Set()
	const edited = "{name: api, rate: 1/s, shadow: true, overrides: [{key: a, burst: 4}, {key: c, unlimited: true}]}"
	for _, c := range []struct{ limits, flags, want string }{
		{api, "", "dry run: 0 …, 0 …, 0 …\n"},
		{api, "-o json", `{"created":0,"changed":0,"deleted":0,"changes":[],"omitted":0}` + "\n"},
		{edited, "--prune", `api: 1/s, burst 1, shadow: true (before: 1/s, burst 1)
old: deleted (before: quota 1/day)
api for a: 1/s, burst 4 (before: 1/s, burst 2)
api for b: deleted (before: 1/s, burst 3)
api for c: unlimited (new)
gone for vip: deleted (before: 1/s, burst 7, dormant)
dry run: 1 …, 2 …, 3 …
`},
		{"{name: gone, rate: 2/s}", "", `gone: 2/s, burst 2 (new)
gone for vip: 1/s, burst 7 (before: 1/s, burst 7, dormant)
dry run: 1 …, 1 …, 0 …
`},
		{"{name: api, rate: 1/s, secret: true}", "", `api: 1/s, burst 1, secret: true (before: 1/s, burst 1)
dry run: 0 …, 1 …, 0 …
`},
		{"{name: api, quota: 1/day}", "", `tokenring: limit "api" …--prune…`},
	} {
		file(t, "l.yaml", "limits: ["+c.limits+"]")
		code, out, errs := runAt(t, addr, "--admin", strings.Fields("limits apply --dry-run l.yaml "+c.flags)...)
		if (code == 0) != (errs == "") || r.Set() != before {
			t.Errorf("%s %s: exit code %d, output\n%s%s\nwant no change", c.limits, c.flags, code, out, errs)
		}
		expectText(t, c.limits+" "+c.flags, out+errs, c.want)
	}
}

func TestDryRunOfManyOverrides(t *testing.T) {
	var text strings.Builder
	text.WriteString("limits:\n- {name: z, rate: 1/s}\n- name: a\n  rate: 1/s\n  overrides:\n")
	for i := range 1500 {
		fmt.Fprintf(&text, "  - {key: k%d, burst: 7}\n", i)
	}
	t.Chdir(t.TempDir())
	file(t, "l.yaml", text.String())
	addr, _ := startRegistry(t, "limits: []")
	_, out, errs := runAt(t, addr, "--admin", "limits", "apply", "--dry-run", "l.yaml", "-o", "json")
	var d admin.Diff
	if err := json.Unmarshal([]byte(out), &d); err != nil || d.Created != 1502 || d.Omitted != 502 || len(d.Changes) != 1000 || d.Changes[1].Name != "z" {
		t.Errorf("%v, errors %q, output %.400s", err, errs, out)
	}
}

func TestDryRunAtAnOlderNode(t *testing.T) {
	t.Chdir(t.TempDir())
	file(t, "l.yaml", someLimits)
	n := &fakeNode{status: 405, body: `{"error":{"code":"method_not_allowed","message":"POST is not allowed here, but DELETE, GET, HEAD, PUT"}}`}
	code, _, errs := runAt(t, n.start(t), "--admin", "limits", "apply", "--dry-run", "l.yaml")
	if code != 1 || !strings.Contains(errs, "too old for --dry-run") || !strings.HasPrefix(n.got, "POST /v1/limits/diff?") {
		t.Errorf("exit code %d, errors %q, the node got %.40q", code, errs, n.got)
	}
}
