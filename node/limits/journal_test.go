package limits

import (
	"errors"
	"fmt"
	"slices"
	"strings"
	"testing"
)

// memory is a Journal that survives its registry.
type memory struct {
	records [][]byte
	full    error // why nothing more can be written
}

func (m *memory) Read() ([][]byte, error) { return m.records, nil }
func (m *memory) Append(records ...[]byte) error {
	if m.full == nil {
		m.records = append(m.records, records...)
	}
	return m.full
}
func (m *memory) Replace(records [][]byte) error {
	if m.full == nil {
		m.records = slices.Clone(records)
	}
	return m.full
}
func (m *memory) Size() (n int64) {
	for _, r := range m.records {
		n += int64(len(r))
	}
	return n
}

// disk has the journals of one node.
func disk() Journals { return Journals{&memory{}, &memory{}} }

func start(t *testing.T, node, file string, j Journals) *Registry {
	t.Helper()
	r := NewRegistry(RegistryConfig{Node: node, Read: parse(t, file)})
	if err := r.Restore(j, func(err error) { t.Error(err) }); err != nil {
		t.Fatal(err)
	}
	return r
}

func burstOf(r *Registry, limit, key string) int64 {
	rule := r.Set().Resolve(limit, key)
	if rule == nil {
		return -1
	}
	return rule.Limit.Burst()
}

// Edits and deletions outlive a stop, and a limits file that was changed during it counts.
func TestLimitsAfterAStop(t *testing.T) {
	const file = "limits: [{name: a, rate: 0, burst: 1}, {name: b, rate: 0, burst: 1}, {name: c, rate: 0, burst: 1}, {name: d, rate: 0, burst: 1}]"
	j := disk()
	r := start(t, "n", file, j)
	for _, err := range []error{
		r.PutLimit("", "a", []byte(`{"rate":"0","burst":2}`)), r.PutLimit("", "new", []byte(`{"rate":"0","burst":2}`)),
		r.PutOverride("", ID{"b", "k"}, []byte(`{"burst":2}`)), r.Delete("", ID{Limit: "c"}),
	} {
		if err != nil {
			t.Fatal(err)
		}
	}
	check := func(r *Registry, what string, want map[string]int64) {
		t.Helper()
		for limit, burst := range want {
			if got := burstOf(r, limit, "k"); got != burst {
				t.Errorf("%s: %s has a burst of %d, want %d", what, limit, got, burst)
			}
		}
	}
	check(start(t, "n", file, j), "the same file", map[string]int64{"a": 2, "new": 2, "b": 2, "c": -1, "d": 1})
	const changed = "limits: [{name: a, rate: 0, burst: 3}, {name: b, rate: 0, burst: 1}, {name: c, rate: 0, burst: 1}, {name: e, rate: 0, burst: 3}]"
	check(start(t, "n", changed, j), "a changed file", map[string]int64{"a": 3, "new": 2, "b": 2, "c": -1, "d": -1, "e": 3})
	check(start(t, "n", changed, j), "the changed file again", map[string]int64{"a": 3, "new": 2, "b": 2, "c": -1, "d": -1, "e": 3})
}

// A node that was away while others edited a limit comes back with a changed file. The others' edits count
// more.
func TestChangedFileOfANodeThatWasAway(t *testing.T) {
	const file, changed = "limits: [{name: a, rate: 0, burst: 1}]", "limits: [{name: a, rate: 0, burst: 3}]"
	for range 50 { // versions have a random part
		j := disk()
		away := start(t, "away", file, j)
		if err := away.PutLimit("", "a", []byte(`{"rate":"0","burst":2}`)); err != nil {
			t.Fatal(err)
		}
		cluster := start(t, "other", file, disk())
		for _, m := range away.Messages() {
			if _, err := cluster.Merge(m); err != nil {
				t.Fatal(err)
			}
		}
		if err := cluster.PutLimit("", "a", []byte(`{"rate":"0","burst":5}`)); err != nil {
			t.Fatal(err)
		}
		back := start(t, "away", changed, j)
		for _, m := range cluster.Messages() {
			if _, err := back.Merge(m); err != nil {
				t.Fatal(err)
			}
		}
		if got := burstOf(back, "a", "k"); got != 5 {
			t.Fatalf("a has a burst of %d, want that of the newest edit", got)
		}
	}
}

// A disk that is full stops no command. What is wrong is told.
func TestEditsWithAFullDisk(t *testing.T) {
	full := errors.New("no space left")
	edits := &memory{}
	r := NewRegistry(RegistryConfig{Node: "n"})
	var told error
	if err := r.Restore(Journals{edits, &memory{}}, func(err error) { told = err }); err != nil {
		t.Fatal(err)
	}
	edits.full = full
	if err := r.PutLimit("", "a", []byte(`{"rate":"0","burst":2}`)); err != nil || burstOf(r, "a", "k") != 2 || !errors.Is(told, full) {
		t.Errorf("error %v, burst %d, told %v", err, burstOf(r, "a", "k"), told)
	}
	edits.full = nil
	r.Flush()
	if again := start(t, "n", "limits: []", Journals{edits, &memory{}}); burstOf(again, "a", "k") != 2 {
		t.Error("the edit is not written once there is space again")
	}
}

func TestHiddenRuleOutlastsRestarts(t *testing.T) {
	const (
		none   = "limits: [{name: other, rate: 1/s}]"
		open   = "limits: [{name: api, quota: 7/day}]"
		closed = "limits: [{name: api, burst: 0}]"
	)
	for name, closeLimit := range map[string]func(Journals) (file string){
		"commands": func(j Journals) string {
			r := start(t, "a", none, j)
			for _, body := range []string{"quota: 3/day", "quota: 7/day", "unlimited: true", "burst: 0"} {
				must(t, r.PutLimit("", "api", []byte(body)))
			}
			must(t, j.Edits.Replace(r.Messages())) // as a compaction does
			return none
		},
		"a reload": func(j Journals) string {
			must(t, start(t, "a", open, j).TryReload(parse(t, closed)))
			return closed
		},
		"a file that changes during a stop": func(j Journals) string {
			start(t, "a", open, j)
			start(t, "a", closed, j)
			return closed
		},
	} {
		j := disk()
		r := start(t, "a", closeLimit(j), j)
		if rule := r.Set().Hidden("api"); rule == nil || rule.Limit.Burst() != 7 {
			t.Errorf("after %s, the hidden rule is %+v", name, rule)
		}
		must(t, r.Delete("", ID{Limit: "api"}))
		must(t, r.PutLimit("", "api", []byte("burst: 0")))
		if rule := r.Set().Hidden("api"); rule != nil {
			t.Errorf("after %s, a new limit of the same name hides %+v", name, rule)
		}
	}
}

func TestSavedFileWithAMissingRecordIsRefused(t *testing.T) {
	var text strings.Builder
	text.WriteString("limits:\n- name: api\n  rate: 1/s\n  overrides:\n")
	for i := range 10_000 {
		fmt.Fprintf(&text, "  - {key: k%0400d, rate: 2/s}\n", i)
	}
	set, err := Parse([]byte(text.String()), Allow)
	if err != nil {
		t.Fatal(err)
	}
	records, keep := set.records(), func(*Rule) error { return nil }
	if _, err := FromRecords(records, Allow, keep); err != nil || len(records) < 2 {
		t.Fatalf("%d records: %v", len(records), err)
	}
	for i := range records {
		_, err := FromRecords(slices.Delete(slices.Clone(records), i, i+1), Allow, keep)
		if !strings.Contains(fmt.Sprint(err), "records are left") {
			t.Errorf("without record %d: %v", i, err)
		}
	}
}
