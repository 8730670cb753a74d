//go:build linux

package events

import (
	"fmt"
	"strings"
	"testing"

	"github.com/tokenring/tokenring/test/support/golden"
	"github.com/tokenring/tokenring/test/support/harness"
)

// A service forgets the plan of a paying customer for a while. Later, nothing in the bucket shows that.
func TestSupportExplainsADenial(t *testing.T) {
	nodes := harness.Start(t, harness.Config{Nodes: 3, Limits: limitsFile, Flags: patient}).Nodes()
	n := nodes[0]
	send(t, nodes, 80, harness.Check{Limit: "yearly", Key: "acme"})
	send(t, nodes, 1, harness.Check{Limit: "yearly", Key: "acme", Plan: "Pro"})
	send(t, nodes, 1, harness.Check{Limit: "yearly", Key: "acme", Plan: "pro"})
	expectOutput(t, n, "events --key acme --since 2h", 0, `denied: exhausted (quota 50/876000h, since the plan "Pro" is not defined)`, "Events are available from")
	expectOutput(t, n, "key show yearly acme", 0, "449 of 500 left", "rule:     quota 500/876000h\n", "limit:    yearly, from the limits file",
		"plan:     pro, named by the last check that counted", "denied 30 times", "exhausted (quota 50/876000h, without a plan)", "reached 100% of its quota, 50 of 50 used")
	shown := decode[struct {
		Events   []event
		Complete bool `json:"events_complete"`
	}](t, n.Command("key", "show", "yearly", "acme", "-o", "json"))
	if lines := tally(shown.Events); len(lines) != 3 || !shown.Complete {
		t.Errorf("the JSON has the events %q, complete %t", lines, shown.Complete)
	}

	expectOutput(t, n, "key show yearly big", 0, "override: for big, from the limits file", "plan:     pro, assigned by the override", "No denials")
	n.Command("limits", "set", "yearly", "--key", "10.0.0.0/8", "--quota", "7/876000h", "--expires", "2099-01-01")
	n.Command("key", "grant", "yearly", "10.1.2.3", "2")
	send(t, nodes[:1], 10, harness.Check{Limit: "yearly", Key: "10.1.2.3", Plan: "pro"})
	n.Command("key", "ban", "yearly", "10.1.0.0/16")
	expectOutput(t, n, "key show yearly 10.1.2.3", 0, "banned as part of 10.1.0.0/16", "ban:      set by command at 20", "grant:    set by command at 20",
		"override: for 10.0.0.0/8 until 2099-01-01T00:00:00Z, set by command on "+n.ID, "denied: exhausted (quota 7/876000h, by an override, plus a grant of 2)")

	send(t, nodes, 21, harness.Check{Limit: "api", Key: "2001:db8::/64"})
	send(t, nodes, 21, harness.Check{Limit: "api", Key: "a\x1b[2J\nb"})
	expectOutput(t, n, "key show api 2001:db8::7", 0, "denied: exhausted")
	n.Command("limits", "rm", "api")
	expectOutput(t, n, "events api --since 1h", 0, `"a\x1b[2J\nb"  denied`)
}

func TestBadParameters(t *testing.T) {
	n := harness.Start(t, harness.Config{Nodes: 1, Limits: limitsFile}).Nodes()[0]
	cursor := read(t, n, "").NextCursor
	for path, want := range map[string]string{
		"events?type=denial":                      `type: \"denial\"`,
		"events?since=yesterday":                  `since: \"yesterday\"`,
		"events?since=-2h":                        "since: ",
		"events?since=2":                          "since: ",
		"events?cursor=" + cursor[1:]:             "cursor: ",
		"events?order=newest&cursor=" + cursor:    "cursor: ",
		"events?order=new":                        "order: ",
		"events?page_size=1001":                   "page_size: ",
		"events?limit=10":                         `limit \"10\" is not defined`,
		"events?key=%ff":                          "key: ",
		"events?key=" + strings.Repeat("k", 1025): "key: ",
		"events?key=a&key=b":                      "key: given 2 times",
		"events?types=denied":                     `unknown parameter \"types\": expected limit, key, type`,
		"limits/api/suggest?rate=fast":            "rate: ",
		"limits/api/suggest?rate=0":               "rate: ",
		"limits/api/suggest?burst=5":              "burst: ",
		"limits/api/suggest?rate=5/s&burst=0":     "burst: ",
		"limits/apo/suggest":                      `limit \"apo\" is not defined`,
		"limits/api?most=-1":                      "most: ",
	} {
		reply, err := harness.Do(t.Context(), "GET", "http://"+n.Admin+"/v1/"+path, nil, nil)
		if err != nil || reply.Status/100 != 4 || !strings.Contains(string(reply.Body), want) {
			t.Errorf("%.60s: %d %s, %v, expected %s", path, reply.Status, reply.Body, err, want)
		}
		label := strings.NewReplacer(cursor, "CURSOR", cursor[1:], "DAMAGED").Replace(path)
		golden.Text(t, fmt.Sprintf("%.60s", label), string(reply.Body))
	}
	for _, line := range []string{
		"events a b c",
		"events --since=",
		"events --type x --follow",
		"top api --by busy",
		"limits set api --notify-at 80",
		"limits set yearly --notify-at 0.8",
		"limits set yearly --notify-at 0",
		"limits set yearly --notify-at []",
		"limits set yearly --key big --notify-at 1",
	} {
		expectError(t, n, line)
	}
	expectOutput(t, n, "limits set yearly --notify-at 90%,50 --notify-at 50", 0, "notify_at: [50,90]")
	expectOutput(t, n, "limits set small --quota 5/day --notify-at 50,90", 0, "notify_at: [50,90]")
	expectOutput(t, n, "limits set small --burst 0", 0, "denies everything, notify_at: [50,90]")
	expectOutput(t, n, "limits suggest api", 0, "too little traffic")
}
