package limits

import (
	"bytes"
	"fmt"
	"log/slog"
	"slices"
	"strings"
	"testing"

	"github.com/tokenring/tokenring/bucket"
)

const credential = "Bearer made-up"

func fileWith(secret bool, overrides string) string {
	return fmt.Sprintf(`limits: [{name: api, concurrent: 1, identify: "header:authorization", secret: %t, overrides: [%s]}]`, secret, overrides)
}

// burstFor resolves a key as a node does.
func burstFor(r *Registry, key string) int64 {
	return burstOf(r, "api", r.Set().Resolve("api", key).Key(key))
}

func TestSpellingsOfAuthorization(t *testing.T) {
	for value, want := range map[string]string{
		"Bearer aB": "Bearer aB", " bEARER \t aB ": "Bearer aB", "Bearer\taB": "Bearer aB", "apikey aB": "ApiKey aB",
		"TOKEN  a B": "Token a B", "aB": "aB", " ": " ", "": "",
	} {
		if got := CanonicalValue("Authorization", value); got != want || CanonicalValue("X-User", value) != value {
			t.Errorf("%q becomes %q, want %q, and only in Authorization", value, got, want)
		}
	}
}

// Overrides apply while secret is turned on and off, on the node that edits, on one that is told, on one that
// joins later, and after a restart. While it is on, no message and no journal of edits has a credential.
func TestOverridesSurviveSecret(t *testing.T) {
	const overrides = `{key: "bearer  made-up", concurrent: 2}, {key: 10.0.0.0/8, concurrent: 3}`
	for _, way := range []string{"command", "apply", "reload", "restart"} {
		t.Run(way, func(t *testing.T) {
			file, j := fileWith(false, overrides), disk()
			r, other := start(t, "a", file, j), start(t, "b", file, disk())
			must(t, r.PutOverride("", ID{"api", credential + "-edited"}, []byte(`{"concurrent":4}`)))
			for _, secret := range []bool{false, true, false, true} {
				switch next := fileWith(secret, overrides); way {
				case "command":
					must(t, r.PutLimit("", "api", fmt.Appendf(nil, `{"concurrent":1,"identify":"header:Authorization","secret":%t}`, secret)))
				case "apply":
					must(t, r.Apply("", []byte(next), false))
				case "reload":
					file = next
					r.Reload(parse(t, file))
				case "restart":
					file, r = next, start(t, "a", next, j)
				}
				written, _ := j.Edits.Read()
				if all := bytes.Join(append(r.Messages(), written...), nil); secret && bytes.Contains(all, []byte("made-up")) {
					t.Errorf("a credential is readable in %s", all)
				}
				for i, n := range []*Registry{r, other, start(t, "late", file, disk()), start(t, "a", file, j)} {
					for _, m := range r.Messages() {
						_, err := n.Merge(m)
						must(t, err)
					}
					got := []int64{burstFor(n, "any"), burstFor(n, credential), burstFor(n, "10.1.2.3"), burstFor(n, "BEARER made-up-edited")}
					if !slices.Equal(got, []int64{1, 2, 3, 4}) || n.Digest() != r.Digest() {
						t.Errorf("secret %t, node %d: bursts %v and edits %s, want 1 to 4 and %s", secret, i, got, n.Messages(), r.Messages())
					}
				}
			}
		})
	}
}

func TestSecretOverridesAreDeleted(t *testing.T) {
	for name, remove := range map[string]func(*Registry){
		"by key":    func(r *Registry) { must(t, r.Delete("", ID{"api", "bearer made-up"})) },
		"by digest": func(r *Registry) { must(t, r.Delete("", ID{"api", bucket.Digest(credential)})) },
		"by file":   func(r *Registry) { r.Reload(parse(t, fileWith(false, ""))) },
		"by prune":  func(r *Registry) { must(t, r.Apply("", []byte(fileWith(true, "")), true)) },
		"after secret is off": func(r *Registry) {
			must(t, r.PutLimit("", "api", []byte(`{"concurrent":1}`)))
			must(t, r.Delete("", ID{"api", credential}))
		},
	} {
		n := newNode(t, "a", fileWith(false, `{key: "Bearer made-up", concurrent: 2}`))
		must(t, n.PutLimit("", "api", []byte(`{"concurrent":1,"identify":"header:Authorization","secret":true}`)))
		remove(n.Registry)
		if got, sent := burstFor(n.Registry, credential), bytes.Join(n.told, nil); got != 1 || bytes.Contains(sent, []byte("made-up")) {
			t.Errorf("%s: burst %d after %s, want 1 and no credential", name, got, sent)
		}
	}
}

func TestSecretIsSuggested(t *testing.T) {
	for fields, want := range map[string]bool{
		`"header:x-api-key"`: true, `"header:Authorization"`: true, `"header:X-Auth-Token"`: true, `"header:X-User"`: false, "ip": false,
		`"header:Authorization", secret: true`: false,
	} {
		limit := "{name: api, rate: 1/s, identify: " + fields + "}"
		var log strings.Builder
		must(t, NewRegistry(RegistryConfig{Logger: slog.New(slog.NewTextHandler(&log, nil))}).PutLimit("", "api", []byte(limit)))
		for _, said := range []string{log.String(), fmt.Sprint(parse(t, "limits: ["+limit+"]").Warnings())} {
			if strings.Contains(said, "secret: true") != want {
				t.Errorf("%s: %q, want a suggestion: %t", limit, said, want)
			}
		}
	}
}
