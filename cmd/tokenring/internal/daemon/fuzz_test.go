package daemon

import (
	"maps"
	"testing"

	"go.yaml.in/yaml/v3"

	"github.com/tokenring/tokenring/test/support/alloc"
)

// Any settings file gives an error, or known settings. If these are written to a file again, it gives the
// same ones. No value makes the program panic.
func FuzzSettings(f *testing.F) {
	for _, seed := range []string{
		"", "# nothing\n", "id: node-1\nhttp: 127.0.0.1:8080\njoin: [10.0.0.1:7946, 10.0.0.2:7946]\nmax-keys: 1000\n", `{"drain": "5s", "trust-client-id": true}`,
		"join: &a [x:1, *a]", "join: [&a x:1, *a]\ntrusted-callers: 10.0.0.0/8,::1", "id: ~", "id: a\nid: b", "redis-url: [redis://u:p@a, 'redis://b']\nbackend: redis", "a: b\n---\n", "- a", "? [a]\n: b",
	} {
		f.Add([]byte(seed))
	}
	f.Fuzz(func(t *testing.T, data []byte) {
		var got values
		var err error
		alloc.Within(t, 512*len(data)+4<<20, "a settings file", func() { got, err = parseFile("f.yaml", data) })
		if err != nil {
			if got != nil {
				t.Errorf("%q is refused (%v), and read as %v", data, err, got)
			}
			return
		}
		texts := map[string]string{}
		for name, g := range got {
			texts[name] = g.value
			_ = find(name).set(&Settings{}, g.value) // may return an error, but must not panic
		}
		written, err := yaml.Marshal(texts)
		if err != nil {
			t.Fatal(err)
		}
		again, err := parseFile("f.yaml", written)
		if err != nil {
			t.Fatalf("%q is read as %v, and that is refused: %v", data, got, err)
		}
		for name, g := range again {
			again[name] = given{g.value, got[name].origin}
		}
		if !maps.Equal(again, got) {
			t.Errorf("%q is read as %v, and that as %v", data, got, again)
		}
	})
}
