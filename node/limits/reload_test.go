package limits

import (
	"bytes"
	"fmt"
	"log/slog"
	"maps"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/tokenring/tokenring/node/protocol"
	"github.com/tokenring/tokenring/test/support/golden"
)

// exchange gives each registry the edits of all others.
func exchange(t *testing.T, all ...*Registry) {
	t.Helper()
	for _, from := range all {
		for _, m := range from.Messages() {
			for _, to := range all {
				_, err := to.Merge(m)
				must(t, err)
			}
		}
	}
}

// Limits and overrides are as before once the good limits file is back, for each kind of bad file and each way to deploy it.
func TestCommandsOutliveABadFile(t *testing.T) {
	ways := map[string]func(t *testing.T, nodes []*Registry, disks []Journals, file string) []*Registry{
		"one node reloads": func(t *testing.T, nodes []*Registry, _ []Journals, file string) []*Registry {
			nodes[1].Reload(parse(t, file))
			return nodes
		},
		"all reload, and one joins": func(t *testing.T, nodes []*Registry, _ []Journals, file string) []*Registry {
			for _, n := range nodes {
				n.Reload(parse(t, file))
			}
			return append(nodes, start(t, "late", file, disk()))
		},
		"all restart from compacted journals": func(t *testing.T, nodes []*Registry, disks []Journals, file string) []*Registry {
			for i, n := range nodes {
				n.needsRewrite = true
				n.Flush()
				nodes[i] = start(t, n.config.Node, file, disks[i])
			}
			return nodes
		},
		"one reloads, and restarts without its data": func(t *testing.T, nodes []*Registry, _ []Journals, file string) []*Registry {
			nodes[1].Reload(parse(t, file))
			exchange(t, nodes...)
			return []*Registry{nodes[0], start(t, "b", file, disk())}
		},
	}
	for _, secret := range []bool{false, true} {
		for _, name := range []string{"api", DefaultName} {
			limit := fmt.Sprintf(`{name: %s, concurrent: 1, identify: "header:Authorization", secret: %t,
				overrides: [{key: bearer made-up-both, concurrent: 2}, {key: Bearer made-up-file, concurrent: 3}]}`, name, secret)
			good := "limits: [" + limit + ", {name: edited, rate: 1/s}]"
			for fault, bad := range map[string]string{
				"truncated":      "limits: []",
				"misspelled":     strings.NewReplacer("name: ", "name: x").Replace(good),
				"another kind":   fmt.Sprintf("limits: [{name: %s, rate: 1/s, secret: %t}]", name, secret),
				"another header": strings.Replace(good, "Authorization", "X-User", 1),
			} {
				for way, deploy := range ways {
					t.Run(fmt.Sprintf("%s/secret %t/%s/%s", name, secret, fault, way), func(t *testing.T) {
						disks := []Journals{disk(), disk()}
						nodes := []*Registry{start(t, "a", good, disks[0]), start(t, "b", good, disks[1])}
						must(t, nodes[0].PutOverride("", ID{name, "Bearer made-up-both"}, []byte("concurrent: 4")))
						must(t, nodes[0].PutOverride("", ID{name, "Bearer made-up-command"}, []byte("concurrent: 5")))
						must(t, nodes[0].PutLimit("", "edited", []byte("rate: 6/s")))
						for _, file := range []string{bad, good} {
							exchange(t, nodes...)
							nodes = deploy(t, nodes, disks, file)
						}
						exchange(t, nodes...)
						for _, n := range nodes {
							rule, got := n.Set().Resolve(name, ""), []int64{burstOf(n, "edited", "")}
							for _, key := range []string{"other", "file", "both", "command"} {
								got = append(got, burstOf(n, name, rule.Key("Bearer made-up-"+key)))
							}
							if want := []int64{6, 1, 3, 4, 5}; !slices.Equal(got, want) || n.Digest() != nodes[0].Digest() {
								t.Errorf("node %s has the bursts %v, want %v; edits: %s", n.config.Node, got, want, n.Messages())
							}
							if sent := bytes.Join(n.Messages(), nil); secret && bytes.Contains(sent, []byte("made-up")) {
								t.Errorf("a credential is readable in %s", sent)
							}
						}
					})
				}
			}
		}
	}
}

func TestWhenAFileReplacesACommand(t *testing.T) {
	// A number is a file with this burst, 0 a file without the limit. Commands set a burst of 99.
	for steps, want := range map[string]int64{
		"1 set 2":                     2,
		"1 set 0":                     99,
		"1 set 0 1":                   99,
		"1 set 0 2":                   2,
		"1 2 set 1":                   99,
		"1 2 set 1 2":                 99,
		"1 0 set 1":                   99,
		"1 set 99 0":                  99,
		"1 set 2 1":                   99,
		"1 set 2 3 0 1":               99,
		"1 set 2 3 2":                 2,
		"0 set 1 0":                   99,
		"1 2 1":                       1,
		"0 set 1":                     1,
		"1 rm 0 1":                    1,
		"1 rm set 0 1":                99,
		"1 2 3 4 5 6 7 8 set 1":       99,
		"1 2 3 4 5 6 7 8 9 set 1":     1, // only maxEarlier values are kept
		"1 2 1 2 1 2 1 2 1 2 3 set 1": 99,
	} {
		for _, restarts := range []bool{false, true} {
			var r *Registry
			j := disk()
			for step := range strings.FieldsSeq(steps) {
				file := "limits: [{name: api, rate: 0, burst: " + step + "}]"
				if step == "0" {
					file = "limits: []"
				}
				switch {
				case step == "set":
					mustPut(t, r, "{rate: 0, burst: 99}")
				case step == "rm":
					must(t, r.Delete("", ID{Limit: "api"}))
				case r == nil || restarts:
					r = start(t, "a", file, j)
				default:
					r.Reload(parse(t, file))
				}
			}
			if got := burstOf(r, "api", ""); got != want {
				t.Errorf("%s, restarts %t: burst %d, want %d", steps, restarts, got, want)
			}
		}
	}
}

// A half-written entry must not lift a ban, and a half-written file must not revive an exemption.
func TestBansAndRevocationsOutliveABadFile(t *testing.T) {
	const good = "limits: [{name: api, rate: 0, burst: 7, overrides: [{key: banned, burst: 500}, {key: revoked, burst: 900}]}]"
	for _, bad := range []string{strings.Replace(good, "500", "50", 1), "limits: []"} {
		var log strings.Builder
		a, b := NewRegistry(RegistryConfig{Node: "a", Read: parse(t, good), Logger: slog.New(slog.NewTextHandler(&log, nil))}), start(t, "b", good, disk())
		must(t, a.PutOverride("", ID{"api", "banned"}, []byte("burst: 0")))
		must(t, a.Delete("", ID{"api", "revoked"}))
		for _, r := range []*Registry{a, b} { // b sees both files later
			for _, file := range []string{bad, good} {
				exchange(t, a, b)
				r.Reload(parse(t, file))
			}
			exchange(t, a, b)
			if banned, revoked := burstFor(b, "banned"), burstFor(b, "revoked"); banned != 0 || revoked != 7 {
				t.Errorf("after %s at %s the bursts are %d and %d, want 0 and 7", bad, r.config.Node, banned, revoked)
			}
		}
		if !strings.Contains(log.String(), "of commands") {
			t.Errorf("no warning:\n%s", &log)
		}
	}
}

// A node that is cut off or still joining does not know all commands when its file breaks.
func TestABadFileYieldsToAnUnknownCommand(t *testing.T) {
	for _, files := range [][]string{{"limits: []"}, {"limits: []", oneLimit}} {
		a, b := newNode(t, "a", oneLimit), newNode(t, "b", oneLimit)
		must(t, a.PutLimit("", "api", []byte("{rate: 9/s, overrides: [{key: vip, burst: 99}]}")))
		b.version = a.version // b has received a later edit of something else
		for _, file := range files {
			b.Reload(parse(t, file))
		}
		exchange(t, a.Registry, b.Registry)
		if limit, vip := burstOf(b.Registry, "api", ""), burstOf(b.Registry, "api", "vip"); limit != 9 || vip != 99 {
			t.Errorf("after %q the bursts are %d and %d, want 9 and 99", files, limit, vip)
		}
	}
}

func TestDormantOverrides(t *testing.T) {
	const file = "limits: [{name: api, quota: 1/day, secret: true}]"
	for name, c := range map[string]struct {
		do   func(*Registry) error
		want []int64 // bursts of the two keys once the limit is back
	}{
		"apply":                   {func(r *Registry) error { return r.Apply("", []byte(file), false) }, []int64{5, 5}},
		"rm":                      {func(r *Registry) error { return r.Delete("", ID{Limit: "api"}) }, []int64{1, 1}},
		"rm key":                  {func(r *Registry) error { return r.Delete("", ID{"api", "made-up-1"}) }, []int64{1, 5}},
		"prune":                   {func(r *Registry) error { return r.Apply("", []byte("limits: []"), true) }, []int64{1, 1}},
		"prune with the limit":    {func(r *Registry) error { return r.Apply("", []byte(file), true) }, []int64{1, 1}},
		"prune with another kind": {func(r *Registry) error { return r.Apply("", []byte("limits: [{name: api, rate: 1/s}]"), true) }, []int64{1, 1}},
	} {
		var log strings.Builder
		r := NewRegistry(RegistryConfig{Read: parse(t, file), Logger: slog.New(slog.NewTextHandler(&log, nil))})
		must(t, r.PutOverride("", ID{"api", "made-up-1"}, []byte("quota: 5/day")))
		must(t, r.PutOverride("", ID{"api", "made-up-2"}, []byte("quota: 5/day")))
		r.Reload(parse(t, "limits: []"))
		if got := maps.Collect(r.Set().Dormant()); got["api"] != 2 || !strings.Contains(log.String(), "limit=api overrides=2") {
			t.Errorf("dormant: %v, log:\n%s", got, &log)
		}
		golden.Error(t, "a limit of another kind", r.PutLimit("", "api", []byte("rate: 1/s")))
		must(t, c.do(r))
		must(t, r.Apply("", []byte(file), false))
		if got := []int64{burstFor(r, "made-up-1"), burstFor(r, "made-up-2")}; !slices.Equal(got, c.want) {
			t.Errorf("%s: bursts %v, want %v", name, got, c.want)
		}
	}
}

func TestSparedCommandsAreReported(t *testing.T) {
	var log strings.Builder
	r := NewRegistry(RegistryConfig{Read: parse(t, oneLimit), Logger: slog.New(slog.NewTextHandler(&log, nil))})
	mustPut(t, r, "rate: 9/s")
	for _, c := range [][2]string{{"limits: []", "use tokenring limits rm"}, {oneLimit, "use tokenring limits apply"}} {
		log.Reset()
		if r.Reload(parse(t, c[0])); !strings.Contains(log.String(), c[1]) {
			t.Errorf("after %s the log lacks %q:\n%s", c[0], c[1], &log)
		}
	}
}

// An older node would drop the field, and the digests would differ after each edit.
func TestEarlierTermsWaitForOlderNodes(t *testing.T) {
	r := NewRegistry(RegistryConfig{Read: parse(t, oneLimit), Older: func(version int) []string {
		return []string{"old"}[:min(1, version/protocol.EditHistory)]
	}})
	mustPut(t, r, "rate: 9/s")
	r.Reload(parse(t, "limits: []"))
	if sent := bytes.Join(r.Messages(), nil); bytes.Contains(sent, []byte("earlier")) || burstOf(r, "api", "") != 9 {
		t.Errorf("edits: %s, want the command's limit, without earlier terms", sent)
	}
}

// A node without a journal deletes a limit by a truncated file, which is repaired while the node is stopped.
func TestFileRepairedDuringAStop(t *testing.T) {
	const good = "limits: [{name: api, rate: 1/s, overrides: [{key: file, rate: 2/s}]}, {name: gone, rate: 1/s}]"
	a, b := start(t, "a", good, disk()), start(t, "b", good, disk())
	must(t, b.PutOverride("", ID{"api", "command"}, []byte("rate: 3/s")))
	must(t, b.Delete("", ID{Limit: "gone"}))
	b.Reload(parse(t, "limits: []"))
	exchange(t, b, a)
	if exchange(t, a, start(t, "c", good, disk()), a); a.Set().Find(ID{Limit: "api"}) != nil {
		t.Error("the file of another node has undone the deletion")
	}
	exchange(t, a, start(t, "b", good, disk()))
	for id, want := range map[ID]string{{"api", ""}: "1/s", {"api", "file"}: "2/s", {"api", "command"}: "3/s", {"gone", ""}: ""} {
		if got := a.Set().Find(id); (got == nil) != (want == "") || got != nil && got.Rate != want {
			t.Errorf("%v is %+v, want the rate %q", id, got, want)
		}
	}
}

// Edits carry the cluster's time, so the machine's clock must not decide whether two changes of the file are one mistake.
func TestRollbackRestoresACommandDespiteAWrongClock(t *testing.T) {
	file := func(rate string) *Set { return parse(t, "limits: [{name: api, rate: "+rate+"}]") }
	r := NewRegistry(RegistryConfig{Node: "a", Read: file("1/s"), Now: func() time.Time { return time.Now().Add(-time.Hour) }})
	mustPut(t, r, "rate: 99/s")
	for _, rate := range []string{"2/s", "3/s", "1/s"} {
		r.Reload(file(rate))
	}
	if got := r.Set().Find(ID{Limit: "api"}).Rate; got != "99/s" {
		t.Errorf("the rate is %s, expected the command's 99/s", got)
	}
}
