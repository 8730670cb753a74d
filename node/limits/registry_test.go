package limits

import (
	"bytes"
	"fmt"
	"log/slog"
	"maps"
	"math/rand/v2"
	"runtime"
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/tokenring/tokenring/bucket"
	"github.com/tokenring/tokenring/node/protocol"
	"github.com/tokenring/tokenring/test/support/alloc"
	"github.com/tokenring/tokenring/test/support/golden"
	"github.com/tokenring/tokenring/test/support/testseed"
)

// A testNode is a registry and the messages that it has sent.
type testNode struct {
	*Registry
	told [][]byte
}

func newNode(t testing.TB, id, file string) *testNode {
	t.Helper()
	n := &testNode{}
	n.Registry = NewRegistry(RegistryConfig{
		Node: id, Read: parse(t, file), Tell: func(m [][]byte) { n.told = append(n.told, m...) },
	})
	return n
}

// hear merges all messages that another node has sent so far.
func (n *testNode) hear(t testing.TB, from *testNode) {
	t.Helper()
	for _, m := range from.told {
		if _, err := n.Merge(m); err != nil {
			t.Fatal(err)
		}
	}
}

// written returns a limit or an override in a few words, or "" if there is none.
func (n *testNode) written(limit, key string) string {
	e := n.Set().Find(ID{limit, key})
	if e == nil {
		return ""
	}
	return fmt.Sprintf("%s %d by %s %s", e.Rate, e.Burst, e.Origin, e.Node)
}

func must(t testing.TB, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

const oneLimit = `limits: [{name: api, rate: 10/s, burst: 20, on_failure: deny, overrides: [{key: vip, burst: 50}]}]`

func TestCommands(t *testing.T) {
	n := newNode(t, "a", oneLimit)
	want := func(limit, key, written string) {
		t.Helper()
		if got := n.written(limit, key); got != written {
			t.Errorf("%s of %q is %q, want %q", limit, key, got, written)
		}
	}
	want("api", "", "10/s 20 by file ")
	must(t, n.PutLimit("", "api", []byte(`{"rate":"5/m"}`)))
	want("api", "", "5/m 5 by command a")
	want("api", "vip", "10/s 50 by file ")
	if r := n.Set().Resolve("api", "k"); r.OnFailure != Allow {
		t.Errorf("a limit keeps a policy that its new body does not have: %+v", r)
	}
	must(t, n.PutOverride("", ID{"api", "u"}, []byte(`{"burst":7}`)))
	want("api", "u", "5/m 7 by command a")
	must(t, n.Delete("", ID{"api", "vip"}))
	want("api", "vip", "")
	if r := n.Set().Resolve("api", "vip"); r.Limit.Burst() != 5 {
		t.Errorf("without its override vip has %+v", r)
	}
	must(t, n.Delete("", ID{Limit: "api"}))
	want("api", "", "")
	if n.Set().Resolve("api", "u") != nil || n.Set().Resolve("api", "k") != nil {
		t.Error("a deleted limit still resolves")
	}
	must(t, n.PutLimit("", "api", []byte("rate: 1/s\noverrides: [{key: x, unlimited: true}]")))
	want("api", "", "1/s 1 by command a")
	want("api", "u", "")
	want("api", "x", " 0 by command a")
	must(t, n.PutLimit("", "default", []byte(`{"burst":0}`)))
	must(t, n.Delete("", ID{Limit: "default"}))
	want("default", "", "1/s 10 by built-in a")
}

func TestCommandsThatAreWrong(t *testing.T) {
	n := newNode(t, "a", oneLimit)
	before := n.Set()
	for _, c := range []struct {
		name string
		err  error
	}{
		{"rate", n.PutLimit("", "api", []byte(`{"rate":"10"}`))},
		{"two faults", n.PutLimit("", "api", []byte(`{"rate":"1/s","burst":-1,"colour":1}`))},
		{"no JSON", n.PutLimit("", "api", []byte(`{"rate":`))},
		{"nothing", n.PutLimit("", "api", nil)},
		{"another name", n.PutLimit("", "api", []byte(`{"name":"b","rate":"1/s"}`))},
		{"reserved", n.PutLimit("", "inline", []byte(`{"rate":"1/s"}`))},
		{"name", n.PutLimit("", "a/b", []byte(`{"rate":"1/s"}`))},
		{"override of nothing", n.PutOverride("", ID{"apo", "k"}, []byte(`{"rate":"1/s"}`))},
		{"override without a key", n.PutOverride("", ID{"api", ""}, []byte(`{"rate":"1/s"}`))},
		{"override says nothing", n.PutOverride("", ID{"api", "k"}, []byte(`{}`))},
		{"override of another key", n.PutOverride("", ID{"api", "k"}, []byte(`{"key":"l","burst":1}`))},
		{"delete nothing", n.Delete("", ID{Limit: "apo"})},
		{"delete no override", n.Delete("", ID{"api", "k"})},
		{"apply", n.Apply("", []byte("limits:\n- {name: new, rate: 1/s}\n- {name: api, rate: x}"), true)},
	} {
		golden.Error(t, c.name, c.err)
	}
	if n.Set() != before || len(n.told) > 0 {
		t.Error("a command that is wrong has changed something")
	}
}

func TestApply(t *testing.T) {
	n := newNode(t, "a", oneLimit)
	must(t, n.PutLimit("", "other", []byte(`{"rate":"1/s"}`)))
	must(t, n.PutLimit("", "default", []byte(`{"rate":"2/s"}`)))
	file := []byte(`limits: [{name: api, rate: 10/s, burst: 20, on_failure: deny, overrides: [{key: u, burst: 30}]}]`)
	must(t, n.Apply("", file, false))
	got := []string{n.written("api", ""), n.written("api", "vip"), n.written("api", "u"), n.written("other", ""), n.written("default", "")}
	want := []string{"10/s 20 by file ", "10/s 50 by file ", "10/s 30 by command a", "1/s 1 by command a", "2/s 2 by command a"}
	if !slices.Equal(got, want) {
		t.Errorf("applied: %q, want %q", got, want)
	}
	must(t, n.Apply("", file, true))
	got = []string{n.written("api", ""), n.written("api", "vip"), n.written("api", "u"), n.written("other", ""), n.written("default", "")}
	want = []string{"10/s 20 by file ", "", "10/s 30 by command a", "", "1/s 10 by built-in a"}
	if !slices.Equal(got, want) {
		t.Errorf("pruned: %q, want %q", got, want)
	}
}

func TestReload(t *testing.T) {
	for _, c := range []struct {
		name, file string
		commands   func(*testNode) error
		want       []string // limit api, its override for vip, limit new
	}{
		{"unchanged", oneLimit, nil, []string{"10/s 20 by file ", "10/s 50 by file ", ""}},
		{"changed", `limits: [{name: api, rate: 5/s}, {name: new, rate: 1/s}]`, nil, []string{"5/s 5 by file a", "", "1/s 1 by file a"}},
		{"removed", `limits: []`, nil, []string{"", "", ""}},
		{"unchanged after a command", oneLimit, func(n *testNode) error { return n.PutLimit("", "api", []byte(`{"rate":"9/s"}`)) },
			[]string{"9/s 9 by command a", "10/s 50 by file ", ""}},
		{"changed after a command", `limits: [{name: api, rate: 5/s}]`, func(n *testNode) error { return n.PutLimit("", "api", []byte(`{"rate":"9/s"}`)) },
			[]string{"5/s 5 by file a", "", ""}},
		{"the limit of a commanded override removed", `limits: []`, func(n *testNode) error { return n.PutOverride("", ID{"api", "u"}, []byte(`{"burst":9}`)) },
			[]string{"", "", ""}},
	} {
		n := newNode(t, "a", oneLimit)
		if c.commands != nil {
			must(t, c.commands(n))
		}
		n.Reload(parse(t, c.file))
		got := []string{n.written("api", ""), n.written("api", "vip"), n.written("new", "")}
		if !slices.Equal(got, c.want) {
			t.Errorf("%s: %q, want %q", c.name, got, c.want)
		}
		if e := n.Set().lastWritten(ID{"api", "u"}); e != nil && e.Deleted {
			t.Errorf("%s: the override of a command is deleted", c.name)
		}
	}
}

// Nodes see a change of their files at different times, and a command may come in between.
func TestAFileIsEditedOnce(t *testing.T) {
	a, b := newNode(t, "a", oneLimit), newNode(t, "b", oneLimit)
	changed := `limits: [{name: api, rate: 5/s}]`
	a.Reload(parse(t, changed))
	must(t, a.PutLimit("", "api", []byte(`{"rate":"9/s"}`)))
	b.hear(t, a)
	b.Reload(parse(t, changed))
	if got := b.written("api", ""); got != "9/s 9 by command a" || len(b.told) > 0 {
		t.Errorf("the file of the second node has replaced a later command: %s", got)
	}
	b.Reload(parse(t, `limits: [{name: api, rate: 6/s}]`))
	if got := b.written("api", ""); got != "6/s 6 by file b" {
		t.Errorf("the next change is no edit: %s", got)
	}

	// If default is removed from the file, the built-in one counts again, which is an edit too.
	const withDefault, without = `limits: [{name: default, rate: 5/s}]`, `limits: []`
	a, b = newNode(t, "a", withDefault), newNode(t, "b", withDefault)
	a.Reload(parse(t, without))
	must(t, a.PutLimit("", "default", []byte(`{"rate":"9/s"}`)))
	b.hear(t, a)
	b.Reload(parse(t, without))
	if got := b.written("default", ""); got != "9/s 9 by command a" || len(b.told) > 0 {
		t.Errorf("the file of the second node has replaced a later command for the limit default: %s", got)
	}
}

// One node makes an override while another node deletes its limit. If a limit with this name is made again
// later, it must not have the old override.
func TestAnOverrideDoesNotComeBack(t *testing.T) {
	a, b := newNode(t, "a", `limits: []`), newNode(t, "b", `limits: []`)
	must(t, a.PutLimit("", "api", []byte(`{"rate":"1/s"}`)))
	b.hear(t, a)
	a.told = nil
	must(t, a.Delete("", ID{Limit: "api"}))
	must(t, b.PutOverride("", ID{"api", "vip"}, []byte(`{"unlimited":true}`)))
	must(t, b.PutOverride("", ID{"api", "other"}, []byte(`{"unlimited":true}`)))
	b.hear(t, a)
	a.hear(t, b)
	a.told = nil
	must(t, a.PutLimit("", "api", []byte(`{"rate":"1/s","overrides":[{"key":"other","rate":"2/s"}]}`)))
	b.hear(t, a)
	for _, n := range []*testNode{a, b} {
		if vip, other := n.written("api", "vip"), n.written("api", "other"); vip != "" || other != "2/s 2 by command a" {
			t.Errorf("the new limit has the overrides %q and %q, want the second alone, of 2/s", vip, other)
		}
	}
}

// The file of one node may change several times before another node reads its own.
func TestFilesAreEditedOnce(t *testing.T) {
	first := `limits: [{name: default, rate: 2/s}, {name: api, rate: 1/s}, {name: web, rate: 1/s}]`
	for _, c := range []struct {
		name  string
		files []string
		id    string // limit that a command edits afterwards
	}{
		{"one limit after another", []string{`limits: [{name: default, rate: 2/s}, {name: api, rate: 1/s}, {name: web, rate: 5/s}]`, `limits: [{name: default, rate: 2/s}, {name: api, rate: 5/s}, {name: web, rate: 5/s}]`}, "api"},
		{"one limit twice", []string{`limits: [{name: default, rate: 2/s}, {name: api, rate: 5/s}, {name: web, rate: 1/s}]`, `limits: [{name: default, rate: 2/s}, {name: api, rate: 6/s}, {name: web, rate: 1/s}]`}, "api"},
		{"there and back", []string{`limits: [{name: default, rate: 2/s}, {name: api, rate: 5/s}, {name: web, rate: 1/s}]`, first}, "api"},
		{"a limit removed", []string{`limits: [{name: default, rate: 2/s}, {name: web, rate: 1/s}]`}, "api"},
		{"default removed", []string{`limits: [{name: api, rate: 1/s}, {name: web, rate: 1/s}]`}, "default"},
	} {
		a, b := newNode(t, "a", first), newNode(t, "b", first)
		for _, file := range c.files {
			a.Reload(parse(t, file))
		}
		must(t, a.PutLimit("", c.id, []byte(`{"rate":"9/s"}`)))
		b.hear(t, a)
		for _, file := range c.files {
			b.Reload(parse(t, file))
		}
		if got := b.written(c.id, ""); got != "9/s 9 by command a" || len(b.told) > 0 {
			t.Errorf("%s: the file of the second node has replaced a later command: %s", c.name, got)
		}
	}
}

func TestMergeRefuses(t *testing.T) {
	n := newNode(t, "a", oneLimit)
	good := `{"limit":"x","rate":"1/s","burst":1,"version":9}`
	for name, m := range map[string]string{
		"no JSON":       `{"edits":[` + good,
		"name":          `{"edits":[` + good + `,{"limit":"a b","rate":"1/s","burst":1,"version":9}]}`,
		"reserved":      `{"edits":[` + good + `,{"limit":"inline","rate":"1/s","burst":1,"version":9}]}`,
		"rate":          `{"edits":[` + good + `,{"limit":"y","rate":"1","burst":1,"version":9}]}`,
		"burst":         `{"edits":[` + good + `,{"limit":"y","rate":"1/s","burst":-1,"version":9}]}`,
		"no rate":       `{"edits":[` + good + `,{"limit":"y","burst":1,"version":9}]}`,
		"policy":        `{"edits":[` + good + `,{"limit":"y","rate":"1/s","burst":1,"on_failure":"x","version":9}]}`,
		"long key":      `{"edits":[` + good + `,{"limit":"y","key":"` + strings.Repeat("k", bucket.MaxKeyBytes+1) + `","rate":"1/s","version":9}]}`,
		"no version":    `{"edits":[` + good + `,{"limit":"y","rate":"1/s","burst":1}]}`,
		"large version": `{"edits":[` + good + `,{"limit":"y","rate":"1/s","burst":1,"version":9007199254740992}]}`,
		"twice":         `{"edits":[` + good + `,` + good + `]}`,
		"no default":    `{"edits":[` + good + `,{"limit":"default","deleted":true,"version":9}]}`,
		"identify":      `{"edits":[` + good + `,{"limit":"y","rate":"1/s","burst":1,"identify":"X\n","version":9}]}`,
		"node":          `{"edits":[` + good + `,{"limit":"y","rate":"1/s","burst":1,"node":"\u001b[2J","version":9}]}`,
	} {
		if news, err := n.Merge([]byte(m)); err == nil || news || n.written("x", "") != "" {
			t.Errorf("%s: merged, error %v", name, err)
		}
	}
	if news, err := n.Merge([]byte(`{"edits":[` + good + `]}`)); err != nil || !news || n.written("x", "") == "" {
		t.Errorf("a good message: news %v, error %v", news, err)
	}
}

// Anyone who reaches the gossip port can send a message, so it must not take much more memory than its size.
func TestMergeStopsAtTheFirstFault(t *testing.T) {
	n := newNode(t, "a", oneLimit)
	forged := []byte(`{"edits":[` + strings.Repeat("{},", 100_000) + `{}]}`)
	var before, after runtime.MemStats
	runtime.ReadMemStats(&before)
	_, err := n.Merge(forged)
	runtime.ReadMemStats(&after)
	if allocated := after.TotalAlloc - before.TotalAlloc; err == nil || allocated > 4*uint64(len(forged)) {
		t.Errorf("%d bytes are allocated for a message of %d, error %v", allocated, len(forged), err)
	}
}

// Nodes make random edits and get those of others in any order, some repeatedly. In the end all have the same
// limits. If the limit of a key changes meanwhile, its version is higher, since buckets would not adopt it
// otherwise.
func TestNodesAgree(t *testing.T) {
	for seed := range testseed.Count(t, 200) {
		r := rand.New(rand.NewPCG(seed, 1))
		nodes := []*testNode{newNode(t, "a", oneLimit), newNode(t, "b", oneLimit), newNode(t, "c", oneLimit)}
		seen := make([]map[ID]Rule, len(nodes))
		look := func(i int) {
			for _, id := range []ID{{"api", "vip"}, {"api", "u"}, {"api", "k"}, {"new", "u"}, {"default", "k"}} {
				now := nodes[i].Set().Resolve(id.Limit, id.Key)
				if now == nil {
					continue
				}
				if was, ok := seen[i][id]; ok && was.Limit != now.Limit && was.Version >= now.Version {
					t.Fatalf("seed %d: %v went from %+v to %+v", seed, id, was, *now)
				}
				seen[i][id] = *now
			}
		}
		for i := range nodes {
			seen[i] = map[ID]Rule{}
			look(i)
		}
		for range 30 {
			i := r.IntN(len(nodes))
			randomEdit(t, r, nodes[i])
			look(i)
			if from := nodes[r.IntN(len(nodes))]; len(from.told) > 0 {
				_, err := nodes[i].Merge(from.told[r.IntN(len(from.told))])
				must(t, err)
				look(i)
			}
		}
		for i, n := range nodes {
			for _, from := range nodes {
				for _, m := range from.Messages() {
					_, err := n.Merge(m)
					must(t, err)
					look(i)
				}
			}
		}
		for _, n := range nodes[1:] {
			if n.Digest() != nodes[0].Digest() || !maps.Equal(state(n), state(nodes[0])) {
				t.Fatalf("seed %d: node %s has\n%v\nnode a has\n%v", seed, n.config.Node, state(n), state(nodes[0]))
			}
		}
	}
}

func randomEdit(t *testing.T, r *rand.Rand, n *testNode) {
	t.Helper()
	body := fmt.Appendf(nil, `{"rate":"%d/s"}`, 1+r.IntN(5))
	id := ID{Limit: []string{"api", "new", "default"}[r.IntN(3)]}
	var err error
	switch r.IntN(6) {
	case 0, 1:
		err = n.PutLimit("", id.Limit, body)
	case 2:
		err = n.Delete("", id)
	case 3:
		id.Key = []string{"vip", "u"}[r.IntN(2)]
		err = n.Delete("", id)
	case 4:
		n.Reload(parse(t, fmt.Sprintf(`limits: [{name: api, rate: 10/s, burst: 20, on_failure: deny, overrides: [{key: vip, burst: %d}]}]`, 50+r.IntN(2))))
	default:
		id.Key = []string{"vip", "u"}[r.IntN(2)]
		err = n.PutOverride("", id, body)
	}
	if _, missing := err.(*NotDefinedError); err != nil && !missing {
		t.Fatal(err)
	}
}

func state(n *testNode) map[ID]Entry {
	all := map[ID]Entry{}
	for e := range n.Set().Entries() {
		all[e.ID] = *e
	}
	return all
}

// BenchmarkManyOverrides measures how long it takes to read 100,000 overrides, and to add one to them.
func BenchmarkManyOverrides(b *testing.B) {
	var file strings.Builder
	file.WriteString("limits:\n  - name: api\n    rate: 1/s\n    overrides:\n")
	for i := range 100_000 {
		fmt.Fprintf(&file, "      - key: user:%d\n        rate: %d/m\n", i, i+1)
	}
	b.Run("read", func(b *testing.B) {
		for b.Loop() {
			parse(b, file.String())
		}
	})
	b.Run("put", func(b *testing.B) {
		n := newNode(b, "a", file.String())
		for b.Loop() {
			must(b, n.PutOverride("", ID{"api", "user:77"}, []byte(`{"burst":5}`)))
			n.told = nil
		}
	})
}

func mustPut(t *testing.T, r *Registry, body string) *Rule {
	t.Helper()
	if err := r.PutLimit("", "api", []byte(body)); err != nil {
		t.Fatal(err)
	}
	return r.Set().Resolve("api", "")
}

func TestNewestEditWinsAfterASplit(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		busy, later := NewRegistry(RegistryConfig{}), NewRegistry(RegistryConfig{})
		for range 100 {
			mustPut(t, busy, "rate: 1/s")
		}
		time.Sleep(time.Second)
		mustPut(t, later, "rate: 99/s")
		if got := busy.Set().With(slices.Collect(later.Set().edits())).Find(ID{Limit: "api"}); got.Rate != "99/s" {
			t.Errorf("%+v is in force, want 99/s", got)
		}
	})
}

// A bucket adopts only a rule with a higher version, so the winner of two simultaneous edits needs one.
func TestSimultaneousEditsHaveDifferentVersions(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		a, b := NewRegistry(RegistryConfig{Node: "node-1"}), NewRegistry(RegistryConfig{Node: "node-2"})
		for range 2000 {
			time.Sleep(time.Second)
			if va, vb := mustPut(t, a, "rate: 1/s").Version, mustPut(t, b, "rate: 2/s").Version; va == vb {
				t.Fatalf("both edits have the version %d", va)
			}
		}
	})
}

func TestRuleIsDatedByItsPeriod(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := NewRegistry(RegistryConfig{})
		first := mustPut(t, r, "quota: 5/day").Since
		time.Sleep(time.Hour)
		number, period := mustPut(t, r, "quota: 9/day").Since, mustPut(t, r, "quota: 9/hour").Since
		if number != first || period != time.Now().UnixNano() {
			t.Errorf("since %d, then %d for another number and %d for another period", first, number, period)
		}
	})
}

// An override with another number must not bring back what an idle key had used before the period was shortened.
func TestOverrideIsDatedByItsPeriod(t *testing.T) {
	for override, key := range map[string]string{"vip": "vip", "10.0.0.0/8": "10.1.2.3"} {
		synctest.Test(t, func(t *testing.T) {
			r := NewRegistry(RegistryConfig{})
			first := mustPut(t, r, "quota: 5/hour").Since
			put := func(body string) int64 {
				time.Sleep(3 * time.Hour)
				must(t, r.PutOverride("", ID{"api", override}, []byte(body)))
				return r.Set().Resolve("api", key).Since
			}
			if added, raised := put("quota: 7/hour"), put("quota: 9/hour"); added != first || raised != first {
				t.Errorf("%s: since %d and %d, want %d", override, added, raised, first)
			}
			if got := put("quota: 9/1m"); got != time.Now().UnixNano() {
				t.Errorf("%s: since %d for another period, want the time of that edit", override, got)
			}
		})
	}
}

func TestClonesOfATableStayApart(t *testing.T) {
	tables, models := []overrideTable{{}}, []map[string]*override{{}}
	for i := range 40 {
		table, model := tables[i].clone(), maps.Clone(models[i])
		for j := range 100 {
			key := fmt.Sprint((i*100 + j) * 7 % 1500)
			model[key] = new(override)
			if (i+j)%4 == 0 {
				delete(model, key)
			}
			table.set(key, model[key])
		}
		table.compact()
		tables, models = append(tables, table), append(models, model)
	}
	for i, table := range tables {
		if !maps.Equal(maps.Collect(table.all), models[i]) || table.get("7") != models[i]["7"] || len(table.recent) > maxRecent {
			t.Errorf("version %d differs from its model", i)
		}
	}
}

func TestAWindowKeepsTheTimeOfItsLastLength(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := NewRegistry(RegistryConfig{})
		first := mustPut(t, r, "window: 5/1h").Since
		time.Sleep(time.Minute)
		if number, length := mustPut(t, r, "window: 6/1h").Since, mustPut(t, r, "window: 6/2h").Since; number != first || length <= first {
			t.Errorf("since %d, then %d after another number and %d after another length", first, number, length)
		}
	})
}

// An edit that copied the table or rebuilt the rules of 5000 deleted overrides would take hundreds of kilobytes.
func TestDeletedOverridesCostAnEditNothing(t *testing.T) {
	var overrides strings.Builder
	for i := range 5000 {
		fmt.Fprintf(&overrides, "{key: k%d, burst: 0}, ", i)
	}
	r := NewRegistry(RegistryConfig{Read: parse(t, "limits: [{name: api, rate: 1/s, overrides: ["+overrides.String()+"{key: 192.0.2.0/24, burst: 0}]}]")})
	must(t, r.Apply("", []byte("limits: [{name: api, rate: 1/s}]"), true))
	alloc.Within(t, 64<<10, "an edit", func() { must(t, r.PutOverride("", ID{"api", "vip"}, []byte(`{"burst":5}`))) })
}

func TestDeletingManyLimitsIsLinear(t *testing.T) {
	const limits = 5000
	var file strings.Builder
	for i := range limits {
		fmt.Fprintf(&file, "- {name: l%d, rate: 1/s}\n", i)
	}
	set := parse(t, "limits:\n"+file.String())
	alloc.Within(t, limits*(12<<10), "pruning", func() {
		must(t, NewRegistry(RegistryConfig{Read: set}).Apply("", []byte("limits: []"), true))
	})
}

func TestEditsAreDatedByTheCorrectedClock(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		const day = 24 * time.Hour
		corrected := time.Now().Add(-400 * day)
		r := NewRegistry(RegistryConfig{Node: "a", Now: func() time.Time { return corrected }})
		must(t, r.PutLimit("", "api", []byte("quota: 9/day")))
		rule := r.Set().Resolve("api", "")
		if rule.Since != corrected.UnixNano() || time.UnixMicro(int64(rule.Version)).Sub(corrected).Abs() > time.Second {
			t.Errorf("an edit at %v has the rule %+v", corrected, rule)
		}
	})
}

func TestLayersExpireByTheCorrectedClock(t *testing.T) {
	for _, ahead := range []time.Duration{400 * 24 * time.Hour, -400 * 24 * time.Hour} {
		synctest.Test(t, func(t *testing.T) {
			corrected := func() time.Time { return time.Now().Add(-ahead) }
			newRegistry := func(id string) *Registry {
				return NewRegistry(RegistryConfig{Node: id, Read: parse(t, customersFile), Now: corrected})
			}
			editor, other := newRegistry("a"), newRegistry("b")
			until := corrected().Add(time.Hour)
			for kind, key := range map[string]string{Ban: "banned", Grant: "granted"} {
				_, err := editor.PutLayer("", kind, ID{"api", key}, 5, until)
				must(t, err)
			}
			must(t, editor.PatchOverride("", ID{"api", "filed"}, fmt.Appendf(nil, `{"quota":"7/month","expires":%q}`, until.Format(time.RFC3339))))
			other.Expire()
			(&testNode{Registry: other}).hear(t, &testNode{told: editor.Messages()})
			for _, want := range []map[string]int64{{"banned": -1, "granted": 1005, "filed": 7}, {"banned": 1000, "granted": 1000, "filed": 5000}} {
				time.Sleep(59 * time.Minute)
				for _, r := range []*Registry{editor, other} {
					wantQuotas(t, r, fmt.Sprint(ahead, " ahead"), want)
					r.Expire()
					wantQuotas(t, r, fmt.Sprint(ahead, " ahead, after Expire"), want)
				}
			}
		})
	}
}

func TestUnbanSurvivesAClockThatIsSetBack(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var ahead time.Duration
		r := NewRegistry(RegistryConfig{Node: "a", Read: parse(t, customersFile), Now: func() time.Time { return time.Now().Add(-ahead) }})
		ban(t, r, "k", 0)
		unban(t, r, "k")
		ahead = time.Hour
		r.Expire()
		wantQuotas(t, r, "an hour earlier", map[string]int64{"k": 1000})
	})
}

// Beside older nodes, a temporary override is stored as it was written, and each node replaces it after its expiry.
func TestClockThatIsAheadEndsNoOverrideOfOthers(t *testing.T) {
	var stored, ended [][]byte
	merge := func(t *testing.T, r *Registry, messages [][]byte) {
		(&testNode{Registry: r}).hear(t, &testNode{told: messages})
	}
	synctest.Test(t, func(t *testing.T) {
		upgraded := false
		ahead := NewRegistry(RegistryConfig{Node: "a", Read: parse(t, customersFile), Older: func(version int) []string {
			if upgraded || version < protocol.Layers {
				return nil
			}
			return []string{"old"}
		}})
		boostBy(t, ahead, "k", 7, time.Hour)
		stored = ahead.Messages()
		upgraded = true
		time.Sleep(2 * time.Hour)
		ahead.Expire()
		ended = ahead.Messages()
	})
	synctest.Test(t, func(t *testing.T) { // its time begins anew
		healthy := newNode(t, "b", customersFile).Registry
		merge(t, healthy, stored)
		merge(t, healthy, ended)
		wantQuotas(t, healthy, "before the expiry", map[string]int64{"k": 7})
		time.Sleep(time.Hour)
		merge(t, healthy, ended)
		if got := healthy.Messages(); string(got[0]) != string(ended[0]) {
			t.Errorf("after the expiry, the nodes have %s and %s", got, ended)
		}
	})
}

// A changed file that has lost limits is reported at each node that had them. A command that deletes a limit
// is meant to.
func TestDeletedLimitsAreReported(t *testing.T) {
	const all = "limits: [{name: api, rate: 1/s}, {name: web, rate: 1/s}, {name: old, rate: 1/s}]"
	var log, otherLog, lateLog bytes.Buffer
	n, other, late := newNode(t, "a", all), newNode(t, "b", all), newNode(t, "c", "limits: []")
	for out, node := range map[*bytes.Buffer]*testNode{&log: n, &otherLog: other, &lateLog: late} {
		node.config.Logger = slog.New(slog.NewTextHandler(out, nil))
	}
	must(t, n.Delete("", ID{Limit: "old"}))
	if strings.Contains(log.String(), "WARN") {
		t.Errorf("a command is warned of:\n%s", &log)
	}
	n.Reload(parse(t, "limits: []"))
	other.hear(t, n)
	late.hear(t, n)
	for name, out := range map[string]*bytes.Buffer{"the node": &log, "another node": &otherLog} {
		if !strings.Contains(out.String(), "level=WARN") || !strings.Contains(out.String(), "deleted=api,web\n") {
			t.Errorf("%s does not name the deleted limits:\n%s", name, out)
		}
	}
	if strings.Contains(lateLog.String(), "WARN") {
		t.Errorf("a node that never had the limits warns:\n%s", &lateLog)
	}
}

func TestEditInTheSecondOfTheStart(t *testing.T) {
	synctest.Test(t, func(t *testing.T) { // the clock stands still
		author := newNode(t, "a", oneLimit)
		must(t, author.PutLimit("", "api", []byte(`{"rate":"5/m"}`)))
		var log strings.Builder
		_, err := NewRegistry(RegistryConfig{Read: parse(t, oneLimit), Logger: slog.New(slog.NewTextHandler(&log, nil))}).Merge(author.told[0])
		must(t, err)
		wantLog(t, "", &log, 2)
	})
}
