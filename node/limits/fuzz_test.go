package limits

import (
	"fmt"
	"slices"
	"strings"
	"testing"

	"github.com/tokenring/tokenring/test/support/alloc"
)

// mergeBytes bounds the memory that a message of n bytes may take: its edits, and the rules that are made of
// them.
func mergeBytes(n int) int { return 110*n + 256<<10 }

// known returns everything that a message can change, as text.
func known(r *Registry) string {
	var all []string
	for e := range r.Set().edits() {
		all = append(all, e.encoded())
	}
	slices.Sort(all)
	return fmt.Sprintf("%x %d %s", r.Digest(), r.version, all)
}

// A message with a fault changes nothing. Merging a valid one again is no news. A new node that gets all
// messages of this one then knows the same edits.
func FuzzMerge(f *testing.F) {
	r := NewRegistry(RegistryConfig{Node: "node-1"})
	for _, err := range []error{
		r.PutLimit("", "api", []byte(`{"rate":"100/m","burst":20,"on_failure":"local","identify":"header:X-Api-Key","overrides":[{"key":"vip","unlimited":true}]}`)),
		r.PutLimit("", "login", []byte(`{"burst":0,"shadow":true}`)),
		r.Delete("", ID{Limit: "login"}),
		r.Delete("", ID{Limit: "api", Key: "vip"}),
	} {
		if err != nil {
			f.Fatal(err)
		}
	}
	for _, m := range r.Messages() {
		f.Add(m)
	}
	f.Add([]byte(`{"later":[{}],"edits":[{"limit":"a","burst":0,"version":9007199254740991}],"edits":[]}`))
	f.Add([]byte(`{"edits":[{"limit":"api","burst":0,"version":1},{"limit":"api","burst":-1,"version":2}]}`))
	file, err := Parse([]byte(documented), Deny)
	if err != nil {
		f.Fatal(err)
	}
	f.Fuzz(func(t *testing.T, data []byte) {
		r := NewRegistry(RegistryConfig{Node: "node-2", Read: file})
		before, set := known(r), r.Set()
		news, err := false, error(nil)
		alloc.Within(t, mergeBytes(len(data)), "a message", func() { _, _ = NewRegistry(RegistryConfig{Read: file}).Merge(data) })
		if news, err = r.Merge(data); err != nil || !news {
			if known(r) != before || r.Set() != set {
				t.Errorf("%q (%v) has changed %s to %s", data, err, before, known(r))
			}
			return
		}
		after := known(r)
		if again, err := r.Merge(data); again || err != nil || known(r) != after {
			t.Errorf("%q is news again (%v, %v): %s became %s", data, again, err, after, known(r))
		}
		other := NewRegistry(RegistryConfig{Node: "node-3"})
		for _, m := range r.Messages() {
			if _, err := other.Merge(m); err != nil {
				t.Errorf("a new node refuses the message %s of a node that has merged %q: %v", m, data, err)
			}
		}
		if other.Digest() != r.Digest() {
			t.Errorf("two nodes do not know the same after %q", data)
		}
	})
}

// Messages with many edits, each as short as possible, must not take too much memory.
func TestManyEdits(t *testing.T) {
	var one, many strings.Builder
	for i := range 5000 {
		fmt.Fprintf(&one, `{"limit":"a","key":"%x","version":1},`, i)
		fmt.Fprintf(&many, `{"limit":"%x","version":1},`, i)
	}
	for name, edits := range map[string]string{"overrides": one.String(), "limits": many.String()} {
		data := []byte(`{"edits":[` + strings.TrimSuffix(edits, ",") + `]}`)
		alloc.Within(t, mergeBytes(len(data)), name, func() {
			if _, err := NewRegistry(RegistryConfig{}).Merge(data); err != nil {
				t.Error(err)
			}
		})
	}
}

// parseBytes bounds the memory that a limits file of n bytes may take. Most of it is for the YAML nodes, one
// for each value even if that has a single letter.
func parseBytes(n int) int { return 300*n + 4<<20 }

// Files with many faults, each in as few bytes as possible, must not take too much memory.
func TestManyFaults(t *testing.T) {
	for name, part := range map[string]string{"numbers": "0,", "lists": "[],", "mappings": "{},", "fields": "{a: 0},", "nothing": "~,", "JSON": `{"a":0},`} {
		data := []byte("limits: [" + strings.Repeat(part, 1<<16/len(part)) + "{}]")
		if name == "JSON" {
			data = []byte(`{"limits": [` + strings.Repeat(part, 1<<16/len(part)) + `{}]}`)
		}
		alloc.Within(t, parseBytes(len(data)), name, func() {
			if _, err := Parse(data, Allow); err == nil {
				t.Error("no error")
			}
		})
	}
}
