package limits

import (
	"bytes"
	"fmt"
	"log/slog"
	"math/rand/v2"
	"slices"
	"strings"
	"testing"

	"github.com/tokenring/tokenring/bucket"
	"github.com/tokenring/tokenring/test/support/alloc"
	"github.com/tokenring/tokenring/test/support/testseed"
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

// In any sequence of commands, file changes, restarts and switches of secret, the last change of a client's override
// applies, whichever alias it has named. Only a removal from the file leaves what a command has set, or brings it back.
func TestLastChangeOfAnOverrideApplies(t *testing.T) {
	alloc.SkipUnderRace(t)
	for seed := range testseed.Count(t, 200) {
		random := rand.New(rand.NewPCG(seed, 0))
		alias := func() string {
			return []string{credential, "bearer made-up", "BEARER  made-up", bucket.Digest(credential)}[random.IntN(4)]
		}
		secret, inFile, want, j := seed%2 == 0, fmt.Sprintf("{key: %q, concurrent: 2}", alias()), int64(2), disk()
		r, other := start(t, "a", fileWith(secret, inFile), j), start(t, "b", fileWith(secret, inFile), disk())
		var steps []int
		byCommand, displaced := false, int64(0) // the burst of a command that the file has replaced with a new override
		for next := int64(3); next < 25; next++ {
			step := random.IntN(7)
			switch steps = append(steps, step); {
			case step == 0:
				want, byCommand, displaced = next, true, 0
				must(t, r.PutOverride("", ID{"api", alias()}, fmt.Appendf(nil, `{"concurrent":%d}`, want)))
			case step == 1 && want != 1:
				want, byCommand, displaced = 1, false, 0
				must(t, r.Delete("", ID{"api", alias()}))
			case step == 2:
				must(t, r.PutLimit("", "api", fmt.Appendf(nil, `{"concurrent":1,"identify":"header:Authorization","secret":%t}`, random.IntN(2) == 0)))
			case step == 3:
				secret = !secret
			case step == 4:
				if byCommand && inFile == "" {
					displaced = want
				}
				want, byCommand, inFile = next, false, fmt.Sprintf("{key: %q, concurrent: %d}", alias(), next)
			case step == 5 && byCommand:
				inFile = ""
			case step == 5 && displaced > 0:
				want, byCommand, inFile, displaced = displaced, true, "", 0
			case step == 5 && inFile != "":
				want, inFile = 1, ""
			}
			// A file override that is removed while its node is stopped becomes no edit, so other nodes keep theirs.
			if file := fileWith(secret, inFile); step != 5 && random.IntN(2) == 0 {
				r, steps = start(t, "a", file, j), append(steps, -1)
			} else {
				r.Reload(parse(t, file))
			}
			for _, pair := range [][2]*Registry{{r, other}, {other, r}} {
				for _, m := range pair[0].Messages() {
					_, err := pair[1].Merge(m)
					must(t, err)
				}
			}
			for _, n := range []*Registry{r, other} {
				if got, listed := burstFor(n, credential), len(slices.Collect(n.Set().EntriesOf("api"))); got != want || listed > 2 || n.Digest() != r.Digest() {
					t.Fatalf("seed %d, steps %v, node %s: burst %d, want %d; edits %s", seed, steps, n.config.Node, got, want, n.Messages())
				}
			}
		}
	}
}

// Earlier releases kept spellings apart, so the deletion of a mistyped one must not delete the other.
func TestDeletedSpellingOfAnEarlierRelease(t *testing.T) {
	for _, secret := range []bool{false, true} {
		j := disk()
		must(t, j.Edits.Append([]byte(`{"edits":[{"limit":"api","key":"Bearer made-up","concurrent":2,"version":1},
			{"limit":"api","key":"bearer made-up","deleted":true,"version":2}]}`)))
		if got := burstFor(start(t, "a", fileWith(secret, ""), j), credential); got != 2 {
			t.Errorf("secret %t: burst %d, want 2", secret, got)
		}
	}
}

func TestMistakesWithCredentials(t *testing.T) {
	for _, overrides := range []string{credential, "{made-up: 5}", "{key: Bearer made-up, burst: 0}, {key: bearer made-up, burst: 0}"} {
		if _, err := Parse([]byte(fileWith(true, overrides)), Allow); err == nil || strings.Contains(err.Error(), "made-up") {
			t.Errorf("%s: %v, want an error without the credential", overrides, err)
		}
	}
	for _, key := range []string{"bearer made-up", strings.ToUpper(bucket.Digest("a")), bucket.Digest("a")[:60]} {
		if got := parse(t, fileWith(false, fmt.Sprintf("{key: Bearer made-up, burst: 0}, {key: %q, burst: 0}", key))).Warnings(); len(got) != 1 {
			t.Errorf("%s: warnings %v, want one", key, got)
		}
	}
}

// Two spellings become one client when a file adds the header. Every node must take the same one for the entry that an edit replaces.
func TestReplacedSpellingIsTheSameOnEveryNode(t *testing.T) {
	next := parse(t, "limits: [{name: api, rate: 1/s, identify: 'header:Authorization'}]")
	for range 100 {
		current := parse(t, "limits: [{name: api, rate: 1/s, overrides: [{key: 'bearer  t', rate: 2/s}, {key: 'Bearer t', rate: 3/s}, {key: 'BEARER t', rate: 4/s}]}]")
		if replaced, _ := current.replacedFinder(next)(ID{"api", "Bearer t"}); replaced.Key != "BEARER t" {
			t.Fatalf("the edit replaces %q, want the first spelling in byte order", replaced.Key)
		}
	}
}
