package admin

import (
	"errors"
	"fmt"
	"strings"
	"testing"

	"github.com/tokenring/tokenring/node/report"
	"github.com/tokenring/tokenring/test/support/golden"
	"github.com/tokenring/tokenring/transport/internal/checkup"
)

// adviceFor advises on nodes that are written as ID:ZONE or ID:ZONE:STATE. Those that are not dead or suspect send a
// healthy report, after change has seen it.
func adviceFor(cluster string, redis bool, change func(id string, r *report.Report)) []Advice {
	var all []nodeReport
	var nodes []NodeFigures
	for text := range strings.FieldsSeq(cluster) {
		parts := strings.Split(text+":active", ":")
		id, state := parts[0], parts[2]
		nodes = append(nodes, NodeFigures{Member: Member{ID: id, Zone: parts[1], State: state}})
		switch r := (report.Report{Up: 3600, Partitions: 10, Copied: 10}); state {
		case "dead":
		case checkup.Suspect:
			all = append(all, nodeReport{id, report.Report{}, errors.New("no answer")})
		default:
			if change != nil {
				change(id, &r)
			}
			all = append(all, nodeReport{id, r, nil})
		}
	}
	return advise(all, nodes, redis)
}

// wantAdvice compares each piece of advice with "LEVEL CHECK DATA", where DATA is an optional part of its text or remedy,
// such as the nodes concerned. The golden file has the wording.
func wantAdvice(t *testing.T, what string, got []Advice, want ...string) {
	t.Helper()
	ok := len(got) == len(want)
	for i, a := range got[:min(len(got), len(want))] {
		level, rest, _ := strings.Cut(want[i], " ")
		check, data, _ := strings.Cut(rest, " ")
		ok = ok && a.Level == level && a.Check == check && a.Do != "" && strings.Contains(a.Text+" "+a.Do, data)
	}
	if !ok {
		t.Errorf("%s: %+v, want %q", what, got, want)
	}
	if len(got) > 0 {
		golden.Text(t, what, wordingOf(got))
	}
}

func wordingOf(advice []Advice) string {
	var text strings.Builder
	for _, a := range advice {
		fmt.Fprintf(&text, "%s %s\n\t%s\n", a.Level, a.Text, a.Do)
	}
	return text.String()
}

func TestAdviceOnZones(t *testing.T) {
	lacking := func(without, copied int) func(string, *report.Report) {
		return func(id string, r *report.Report) {
			if id <= "2" {
				r.WithoutZoneCopy, r.Copied = without, copied
			}
		}
	}
	for _, c := range []struct {
		what, cluster string
		change        func(string, *report.Report)
		want          []string
	}{
		{"even", "1:a 2:a 3:b 4:b 5:c 6:c", nil, nil},
		{"nearly even", "1:a 2:a 3:b 4:b 5:c", nil, nil},
		{"single node", "1:a", lacking(10, 0), nil},
		{"uneven", "1:a 2:a 3:a 4:a 5:b", lacking(4, 10), []string{"warning zones 4 in a, 1 in b", "warning replication 8, on 1, 2."}},
		{"replicas being filled", "1:a 2:b", lacking(4, 6), []string{"ok replication 8", "ok replication 60%"}},
		{"handover", "1:a 2:b 3:c:leaving", lacking(4, 10), []string{"ok members 3", "ok replication"}},
		{"some without a zone", "1:a 2: 3: 4::dead", lacking(0, 10), []string{"warning dead-members 4.", "warning zones 2, 3."}},
		{"only one with a zone", "1:a 3:", lacking(10, 10), []string{"warning zones 3.", "warning replication 10"}},
		{"one zone", "1:a 2:a", lacking(10, 10), []string{"warning zones zone a"}},
		{"no replicas", "1:a 2:b", func(_ string, r *report.Report) { r.NoReplicas, r.Copied, r.WithoutZoneCopy = true, 0, 10 },
			[]string{"warning zones --zone"}},
		{"lost node", "1:a 2:a 3:b 4:b 5:c 6:c:dead", nil, []string{"warning dead-members 6."}},
		{"lost zone", "1:a 2:a 3:b 4:b 5:c:dead 6:c:dead", nil, []string{"warning zones (5, 6)", "warning dead-members 5, 6."}},
	} {
		wantAdvice(t, c.what, adviceFor(c.cluster, false, c.change), c.want...)
	}
	wantAdvice(t, "Redis needs no replicas", adviceFor("1:a 2:a 3: 4:b:dead", true, nil), "warning zones Zone b", "warning dead-members 4.")
}

func TestAdviceOnTheMinimum(t *testing.T) {
	with := func(minNodes int, below string) func(string, *report.Report) {
		return func(id string, r *report.Report) {
			if r.MinNodes = minNodes; strings.Contains(below, id) {
				r.BelowMinNodes, r.Warning, r.Partitions, r.WithoutZoneCopy = true, "this node reaches fewer members", 0, 10
			}
		}
	}
	wantAdvice(t, "healthy", adviceFor("1: 2: 3:", false, with(2, "")))
	wantAdvice(t, "majority", adviceFor("1: 2: 3: 4: 5::dead", false, with(3, "")), "warning dead-members 5.")
	wantAdvice(t, "minimum that both sides reach", adviceFor("1: 2: 3: 4::dead 5::dead", false, with(2, "")), "warning dead-members 4, 5.")
	wantAdvice(t, "no node to spare", adviceFor("1: 2: 3::dead", false, with(2, "")), "warning dead-members 3.", "warning min-nodes 2 nodes")
	wantAdvice(t, "just cut off", adviceFor("1:a 2:b:suspect", false, with(2, "1")), "error min-nodes 2: 1.", "ok members 2")
	wantAdvice(t, "last node", adviceFor("1: 2::dead", false, with(2, "1")), "error min-nodes", "warning dead-members 2.")
	wantAdvice(t, "leaving", adviceFor("1::leaving", false, with(2, "1")), "error min-nodes", "ok members 1")
	wantAdvice(t, "minority", adviceFor("1:a 2:a 3:b:dead 4:b:dead 5:b:dead", false, func(id string, r *report.Report) {
		with(3, "12")(id, r)
		r.Total.Degraded, r.Unreached = history(1, 1, 1, 1, 1), "3 is not reached"
	}), "error min-nodes 3: 1, 2.", "warning zones Zone b", "warning dead-members 3, 4, 5.",
		"warning links 1, 2: 3 is not reached", "warning degraded --min-nodes")
	wantAdvice(t, "one paused node hides no missing replica", adviceFor("1:a 2:b 3:c", false, func(id string, r *report.Report) {
		if with(2, "3")(id, r); id == "1" {
			r.Copied = 0
		}
	}), "error min-nodes 2: 3.", "ok replication 50%")
}

func advise(all []nodeReport, nodes []NodeFigures, redis bool) []Advice {
	return adviceOf(checkup.OfCluster(reportsOf(all), membersOf(nodes), redis))
}
