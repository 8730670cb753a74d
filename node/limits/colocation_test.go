package limits

import (
	"fmt"
	"log/slog"
	"strings"
	"testing"
	"time"

	"github.com/tokenring/tokenring/test/support/golden"
)

// fileOfLimits returns a limits file that has one limit on each line from line 2 on.
func fileOfLimits(limits ...string) string {
	return "limits:\n- {name: " + strings.Join(limits, "}\n- {name: ") + "}\n"
}

const (
	plainA    = "a, rate: 1/s"
	plainC    = "c, rate: 1/s"
	bWithA    = "b, rate: 1/s, colocate_with: a"
	billedB   = "b, quota: 5/month, keep_usage: 7d"
	quotaWith = "b, quota: 5/month, colocate_with: a"
)

// logged returns a node whose log is kept.
func logged(t *testing.T, c RegistryConfig, file string) (*testNode, *strings.Builder) {
	n, log := &testNode{}, &strings.Builder{}
	c.Read = parse(t, file)
	c.Logger = slog.New(slog.NewTextHandler(log, &slog.HandlerOptions{Level: slog.LevelWarn}))
	c.Tell = func(m [][]byte) { n.told = append(n.told, m...) }
	n.Registry = NewRegistry(c)
	return n, log
}

func TestColocationInAFile(t *testing.T) {
	for _, file := range []string{
		fileOfLimits(plainA, bWithA),
		fileOfLimits(bWithA, plainA, "c, concurrent: 2, colocate_with: a"),
		fileOfLimits("a, rate: 1/s, colocate_with: default"),
		fileOfLimits("a, quota: 5/month, keep_usage: 7d", bWithA),
		fileOfLimits(plainA+", secret: true", bWithA+", secret: true"),
		fileOfLimits("a, burst: 0", "b, unlimited: true, colocate_with: a"),
	} {
		parse(t, file)
	}
	for file, place := range map[string]string{
		fileOfLimits(plainC, plainA+", colocate_with: a"):                             "3 limits[1].colocate_with",
		fileOfLimits(bWithA, plainC):                                                  "2 limits[0].colocate_with",
		fileOfLimits(plainA, bWithA, plainC+", colocate_with: b"):                     "4 limits[2].colocate_with",
		fileOfLimits(plainC+", colocate_with: b", bWithA, plainA):                     "2 limits[0].colocate_with",
		fileOfLimits(plainA+", colocate_with: b", bWithA):                             "2 limits[0].colocate_with, 3 limits[1].colocate_with",
		fileOfLimits(plainA, billedB+", colocate_with: a"):                            "3 limits[1].colocate_with",
		fileOfLimits("a, quota: 5/day, keep_usage: 1d", billedB+", colocate_with: a"): "3 limits[1].colocate_with",
		fileOfLimits(plainA+", secret: true", bWithA):                                 "3 limits[1].colocate_with",
		fileOfLimits(plainA, bWithA+", secret: true"):                                 "3 limits[1].colocate_with",
		fileOfLimits(plainA + `, colocate_with: "x y"`):                               "2 limits[0].colocate_with",
		fileOfLimits("a, concurrent: 2, max_pause: 1m"):                               "2 limits[0].max_pause",
		fileOfLimits(plainA + ", max_pause: 25h"):                                     "2 limits[0].max_pause",
	} {
		_, err := Parse([]byte(file), Allow)
		if got := placesOf(err); got != place {
			t.Errorf("%sthe faults are at %q, want %q", file, got, place)
		}
		golden.Error(t, file, err)
	}
}

func TestColocationInEdits(t *testing.T) {
	put := func(limit string) func(*Registry) error {
		name, fields, _ := strings.Cut(limit, ", ")
		return func(r *Registry) error { return r.PutLimit("", name, []byte("{"+fields+"}")) }
	}
	apply := func(prune bool, limits ...string) func(*Registry) error {
		return func(r *Registry) error { return r.Apply("", []byte(fileOfLimits(limits...)), prune) }
	}
	reload := func(limits ...string) func(*Registry) error {
		return func(r *Registry) error { return r.TryReload(parse(t, fileOfLimits(limits...))) }
	}
	remove := func(name string) func(*Registry) error {
		return func(r *Registry) error { return r.Delete("", ID{Limit: name}) }
	}
	for i, c := range []struct {
		b     string // set by a command, beside a and c from the file
		edit  func(*Registry) error
		fault string // labels the recorded error; "" if the edit is valid
	}{
		{bWithA, put(plainC + ", colocate_with: a"), ""},
		{bWithA, put(plainC + ", colocate_with: c"), "itself"},
		{bWithA, put("new, rate: 1/s, colocate_with: x"), "unknown target"},
		{bWithA, put(plainC + ", colocate_with: b"), "chain from the edited limit"},
		{bWithA, put(plainA + ", colocate_with: c"), "chain through the edited limit"},
		{bWithA, reload(plainA+", colocate_with: c", plainC), "chain by a reload"},
		{bWithA, apply(false, plainA+", colocate_with: c", "b, rate: 1/s, colocate_with: c", plainC), ""},

		{bWithA, remove("a"), "target deleted"},
		{bWithA, reload(plainC), "target deleted by a reload"},
		{bWithA, remove("b"), ""},
		{bWithA, apply(true, plainC), ""},
		{"b, rate: 1/s, colocate_with: default", remove("default"), ""},

		{bWithA, put(plainA + ", secret: true"), "secret target"},
		{bWithA, put(bWithA + ", secret: true"), "secret follower"},
		{bWithA, reload(plainA+", secret: true", plainC), "secret target by a reload"},
		{bWithA, apply(false, plainA+", secret: true", bWithA+", secret: true"), ""},

		{billedB, put(billedB + ", colocate_with: a"), "billed follower"},
		{billedB, put(quotaWith), "end of billing and move"},
		{billedB, apply(false, plainA, quotaWith), "end of billing and move by apply"},
		{billedB, reload(plainA, quotaWith, plainC), "end of billing and move by a reload"},
		{billedB, put(plainA + ", colocate_with: b"), ""},
		{quotaWith, put(quotaWith + ", keep_usage: 7d"), "billing for a follower"},
		{quotaWith, put(billedB), "start of billing and move"},
	} {
		n := newNode(t, "n", fileOfLimits(plainA, plainC))
		must(t, put(c.b)(n.Registry))
		before := n.Set()
		err := c.edit(n.Registry)
		if c.fault != "" {
			golden.Error(t, c.fault, err)
		} else if err != nil {
			t.Errorf("case %d: %v", i, err)
		}
		if changed := n.Set() != before; changed != (c.fault == "") {
			t.Errorf("case %d: the limits have changed: %t", i, changed)
		}
	}
}

// Edits that are valid alone merge into a chain or a dangling name. Both nodes warn, agree, and accept further edits.
func TestConcurrentEditsOfColocation(t *testing.T) {
	for want, edit := range map[string]func(*testNode) error{
		"chains are not followed": func(n *testNode) error { return n.PutLimit("", "a", []byte("{rate: 1/s, colocate_with: c}")) },
		"is not defined":          func(n *testNode) error { return n.Delete("", ID{Limit: "a"}) },
	} {
		file := fileOfLimits(plainA, "b, rate: 1/s", plainC)
		x, xLog := logged(t, RegistryConfig{Node: "x"}, file)
		y, yLog := logged(t, RegistryConfig{Node: "y"}, file)
		must(t, x.PutLimit("", "b", []byte("{rate: 1/s, colocate_with: a}")))
		must(t, edit(y))
		x.hear(t, y)
		y.hear(t, x)
		must(t, y.PutLimit("", "b", []byte("{rate: 2/s, colocate_with: a}")))
		x.hear(t, y)
		if x.Digest() != y.Digest() || x.Set().ColocateWith("b") != "a" || burstOf(x.Registry, "b", "k") != 2 {
			t.Errorf("%s: the nodes differ, or b is %s", want, x.Set().Find(ID{Limit: "b"}).Describe())
		}
		must(t, x.PutLimit("", "b", []byte("{rate: 2/s, colocate_with: c}")))
		for _, log := range []string{xLog.String(), yLog.String()} {
			if strings.Count(log, "disagree about colocate_with") != 1 || !strings.Contains(log, want) {
				t.Errorf("expected one warning with %q in:\n%s", want, log)
			}
		}
	}
}

func TestWarningsOfColocation(t *testing.T) {
	for _, c := range []struct {
		before, after string
		inRedis       bool
		warnings      int
	}{
		{"b, rate: 1/s", bWithA, false, 1},
		{bWithA, "b, rate: 1/s", false, 1},
		{bWithA, "b, rate: 1/s, colocate_with: c", false, 1},
		{"b, concurrent: 2", "b, concurrent: 2, colocate_with: a", false, 1},
		{"b, quota: 5/month", quotaWith, false, 1},
		{bWithA, "b, rate: 2/s, colocate_with: a, max_pause: 1m", false, 0},
		{"other, rate: 1/s", bWithA, false, 0},
		{bWithA, bWithA + ", max_wait: 1s", false, 1},
		{bWithA, plainA + ", max_wait: 1s", false, 1},
		{quotaWith, plainA + ", max_wait: 1s", false, 0},
		{"other, rate: 1/s", bWithA, true, 1},
		{"b, rate: 1/s", "b, rate: 1/s, max_pause: 1m", true, 1},
	} {
		n, log := logged(t, RegistryConfig{Node: "n", InRedis: c.inRedis}, fileOfLimits(plainA, plainC, c.before))
		var changes []Change
		name, fields, _ := strings.Cut(c.after, ", ")
		must(t, n.Observed(func(all []Change) { changes = all }).PutLimit("", name, []byte("{"+fields+"}")))
		warnings := n.Set().WarningsOf(changes[0], "")
		inLog := strings.ReplaceAll(log.String(), `\"`, `"`)
		if len(warnings) != c.warnings || strings.Count(inLog, "\n") != c.warnings {
			t.Errorf("%s to %s: warnings %v and log %q, want %d", c.before, c.after, warnings, inLog, c.warnings)
		}
		for _, w := range warnings {
			golden.Text(t, c.before+" to "+c.after, w.Message)
			if !strings.Contains(inLog, w.Message) {
				t.Errorf("the log %q lacks %q", inLog, w.Message)
			}
		}
	}

	file := fileOfLimits(plainA+", max_wait: 1s, max_pause: 1m", bWithA)
	w := parse(t, file).Warnings()
	if len(w) != 1 || w[0].Line != 3 {
		t.Fatalf("the file has the warnings %v", w)
	}
	golden.Text(t, "file", w[0].Message)
	n, log := logged(t, RegistryConfig{Node: "n", InRedis: true}, file)
	wantLog(t, "start in Redis mode", log, 2)
	log.Reset()
	must(t, n.TryReload(parse(t, fileOfLimits(plainA, "b, rate: 1/s"))))
	wantLog(t, "reload", log, 1)
}

// Both fields survive a restart, also while their limit is blocked. A file that changes during the stop may move a rate,
// but not billed usage.
func TestColocationAfterAStop(t *testing.T) {
	j := disk()
	r := start(t, "n", fileOfLimits(plainA, billedB, plainC), j)
	must(t, r.PutLimit("", "d", []byte("{quota: 5/day, colocate_with: a, max_pause: 1m}")))
	must(t, r.PutLimit("", "d", []byte("{burst: 0, colocate_with: a, max_pause: 1m}")))
	for run, records := range []int{2, 0} {
		n, log := logged(t, RegistryConfig{Node: "n"}, fileOfLimits(plainA, quotaWith, plainC+", colocate_with: a"))
		must(t, n.Restore(j, func(err error) { t.Error(err) }))
		set := n.Set()
		if set.ColocateWith("d") != "a" || set.MaxPause("d") != time.Minute || set.Hidden("d") == nil {
			t.Errorf("the blocked limit is %s", set.Find(ID{Limit: "d"}).Describe())
		}
		if set.ColocateWith("b") != "" || !set.definition("b").keepsUsage() || set.ColocateWith("c") != "a" {
			t.Errorf("b is %s, and c is %s", set.Find(ID{Limit: "b"}).Describe(), set.Find(ID{Limit: "c"}).Describe())
		}
		wantLog(t, fmt.Sprint("run ", run), log, records)
	}
}
