//go:build linux

package events

import (
	"strings"
	"testing"

	"github.com/tokenring/tokenring/bucket"
	"github.com/tokenring/tokenring/test/support/golden"
	"github.com/tokenring/tokenring/test/support/harness"
)

func TestFiltersOfUsageAndEvents(t *testing.T) {
	nodes := harness.Start(t, harness.Config{Nodes: 2, Limits: ordinaryFile, Flags: patient}).Nodes()
	n := nodes[0]
	for key, checks := range map[string]int{"007": 4, "7": 2, "0077": 1, "2001:db8::/64": 1} {
		send(t, nodes, checks, harness.Check{Limit: "404", Key: key})
	}
	send(t, nodes, 2, harness.Check{Limit: "tokens", Key: "Bearer credential"})
	send(t, nodes, 1, harness.Check{Limit: "tokens", Key: "Bearer other"})

	digest := bucket.Digest("Bearer credential")
	for _, c := range []struct {
		args []string
		row  string
	}{
		{[]string{"404", "007"}, "007,3,"},
		{[]string{"404", "--key", "7"}, "7,1,"},
		{[]string{"--limit", "404", "007", "--above", "100"}, "007,3,"},
		{[]string{"--limit", "404", "--key", "2001:db8::7"}, "2001:db8::/64,1,"},
		{[]string{"tokens", "bearer credential"}, digest + ",2,"},
		{[]string{"tokens", "credential"}, digest + ",2,"},
		{[]string{"tokens", digest}, digest + ",2,"},
	} {
		rows := strings.Split(strings.TrimSpace(n.Command(append([]string{"usage", "-o", "csv"}, c.args...)...)), "\n")[1:]
		if len(rows) != 1 || !strings.HasPrefix(strings.TrimPrefix(rows[0], "'"), c.row) {
			t.Errorf("%q lists %q, expected only %s", c.args, rows, c.row)
		}
	}
	expectOutput(t, n, "usage --limit 404", 0, "007", "0077", "2001:db8::/64")
	firstLine, _, _ := strings.Cut(expectOutput(t, n, "usage 404 nobody", 0, "404"), "\n")
	golden.Text(t, "unused key", firstLine)

	expectOutput(t, n, "events --limit 404 007 --since yesterday", 0, "007  denied", "Events are available from")
	expectOutput(t, n, "events --limit tokens --key 007", 0, "No events were found.")
	if out := n.Command("events", "--limit", "404", "--since", "2 hours ago"); strings.Count(out, "  denied") != 2 {
		t.Errorf("expected the denials of two keys:\n%s", out)
	}

	for _, line := range []string{
		"usage",
		"usage --key 7",
		"usage 404 --key=",
		"usage 404 7 --key 7",
		"usage 404 7 --limit 404",
		"usage 404 --limit 10",
		"events --limit=",
		"events --type=",
		"events --limit a/b",
		"events --since tomorrow",
	} {
		expectError(t, n, line)
	}
	expectWarning(t, n, "key ban 404 203.0.115/24")

	n.Operate("PUT", "/v1/limits/404", `{"name": 404, "quota": "1/876000h", "plans": null, "notify_at": [80.0], "overrides": null}`)
	n.Operate("PUT", "/v1/limits/404/overrides?key=7", `{"key": 7, "quota": "9/876000h"}`)
	expectOutput(t, n, "limits get 404", 0, "notify_at: [80]", "007", "9/876000h")
}

const ordinaryFile = `
limits:
  - name: 404
    quota: 1/876000h
    overrides:
      - {key: 007, quota: 3/876000h}
  - {name: tokens, quota: 5/876000h, identify: "header:Authorization", secret: true}
`
