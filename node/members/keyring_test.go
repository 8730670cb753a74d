package members

import (
	"encoding/json"
	"slices"
	"strings"
	"sync/atomic"
	"testing"

	"github.com/tokenring/tokenring/test/support/golden"
	"github.com/tokenring/tokenring/test/support/wait"
)

// keyOf returns a key that repeats one letter, in base64.
func keyOf(letter string) string { return encodeKey([]byte(strings.Repeat(letter, 16))) }

func ringOf(t *testing.T, letters ...string) *Keyring {
	t.Helper()
	text := "# a comment\n\n"
	for _, letter := range letters {
		text += " " + keyOf(letter) + "\r\n"
	}
	k, err := ParseKeyring([]byte(text))
	if err != nil {
		t.Fatal(err)
	}
	return k
}

func namesOf(letters ...string) (names []string) {
	for _, letter := range letters {
		names = append(names, keyName([]byte(strings.Repeat(letter, 16))))
	}
	return names
}

func TestBadKeyFiles(t *testing.T) {
	for text, want := range map[string]string{
		"":                                  "0 keys:",
		"# nothing\n":                       "0 keys:",
		keyOf("a") + "\nsecret":             "line 2:",
		"MTIz":                              "line 1:",
		strings.Repeat(keyOf("a")+"\n", 11): "11 keys:",
	} {
		_, err := ParseKeyring([]byte(text))
		golden.Error(t, want, err)
		if err == nil || !strings.HasPrefix(err.Error(), want) || strings.Contains(err.Error(), "secret") {
			t.Errorf("%q: %v, want %s", text, err, want)
		}
	}
}

func TestKeyChanges(t *testing.T) {
	for _, c := range []struct {
		change KeyChange
		key    string
		want   []string // names of the keys, if there is no error
		fault  string   // labels the recorded error
	}{
		{InstallKey, keyOf("c"), namesOf("a", "b", "c"), ""},
		{InstallKey, keyOf("a"), nil, "duplicate"},
		{InstallKey, "c", nil, "malformed key"},
		{UseKey, keyOf("b"), namesOf("b", "a"), ""},
		{UseKey, namesOf("b")[0], namesOf("b", "a"), ""},
		{UseKey, keyOf("c"), nil, "unknown key"},
		{RemoveKey, namesOf("b")[0], namesOf("a"), ""},
		{RemoveKey, namesOf("a")[0], nil, "primary key"},
		{"drop", namesOf("b")[0], nil, "unknown operation"},
	} {
		k := ringOf(t, "a", "b")
		err := k.edit("node-1", func(keys [][]byte) ([][]byte, error) { return applyKeyChange(keys, c.change, c.key) })
		if c.fault != "" {
			c.want = namesOf("a", "b")
			golden.Error(t, c.fault, err)
		} else if err != nil {
			t.Errorf("%s %s: %v", c.change, c.key, err)
		}
		if got := k.names(); !slices.Equal(got, c.want) || keyName(k.ring.GetPrimaryKey()) != c.want[0] || len(k.ring.GetKeys()) != len(c.want) {
			t.Errorf("%s %s: the keys are %v, want %v", c.change, c.key, got, c.want)
		}
	}
}

// A file that is read again may still have a key that was removed. The node uses it only if it is cut off.
func TestReloadBringsNoKeyBack(t *testing.T) {
	k := ringOf(t, "b")
	if err := k.Reload([]byte(keyOf("b") + "\n" + keyOf("a") + "\n")); err != nil {
		t.Fatal(err)
	}
	if keys := k.ring.GetKeys(); len(keys) != 1 {
		t.Errorf("%d keys are read with, want that in use alone", len(keys))
	}
	k.tryNextKey()
	if names := k.names(); !slices.Equal(names, namesOf("a", "b")) {
		t.Errorf("once cut off, the keys are %v, want %v", names, namesOf("a", "b"))
	}
}

// The file of a node may still begin with a key that the others removed while the node was away.
func TestJoinWithALaterKey(t *testing.T) {
	first := start(t, Config{ID: "a", Keyring: ringOf(t, "b")})
	late := start(t, Config{ID: "b", Keyring: ringOf(t, "a", "c", "b"), Seeds: []string{first.Gossip()}})
	wait.For(t, slow, "two nodes that see each other", func() bool { return first.sees("b", Active) && late.sees("a", Active) })
	if names := late.config.Keyring.names(); names[0] != namesOf("b")[0] {
		t.Errorf("the node that came late sends with %s, want %s", names[0], namesOf("b")[0])
	}
}

// The newest edit counts on all nodes, in any order of arrival. The keys of a file never replace it.
func TestKeyringsMerge(t *testing.T) {
	a, b := ringOf(t, "a"), ringOf(t, "a", "b")
	if s := (sharedKeyring{keyring: a}); len(s.Messages()) > 0 || s.Digest() != (sharedKeyring{keyring: b}).Digest() {
		t.Error("nodes tell each other what their files say")
	}
	edit := func(k *Keyring, change KeyChange, letter string) []byte {
		t.Helper()
		if err := k.edit("node-1", func(keys [][]byte) ([][]byte, error) { return applyKeyChange(keys, change, keyOf(letter)) }); err != nil {
			t.Fatal(err)
		}
		return k.message()
	}
	first := edit(a, InstallKey, "c")
	second := edit(a, UseKey, "c")
	for _, c := range []struct {
		message []byte
		news    bool
	}{{second, true}, {first, false}, {second, false}} {
		if news, err := (sharedKeyring{keyring: b}).Merge(c.message); news != c.news || err != nil {
			t.Errorf("merging %s: news %t, %v", c.message, news, err)
		}
	}
	if got, want := b.names(), a.names(); !slices.Equal(got, want) {
		t.Errorf("one node has the keys %v, the other %v", got, want)
	}
	before := b.names()
	for _, bad := range []string{
		`{"keyring":null}`, `{"keyring":{"version":9}}`, `{"keyring":{"version":9,"keys":["MTIz"]}}`, `{"keyring":[]}`, `{"keyring":`,
	} {
		if _, err := (sharedKeyring{keyring: b}).Merge([]byte(bad)); err == nil {
			t.Errorf("%s is taken", bad)
		}
	}
	many, _ := json.Marshal(keyringMessage{&keyringState{Version: 9, Keys: make([][]byte, maxKeys+1)}})
	if _, err := b.merge(many); err == nil || !slices.Equal(b.names(), before) {
		t.Errorf("too many keys are taken: %v, %v", err, b.names())
	}
}

// An eavesdropper is shared data that counts the keyrings which reach a node without keys, and so in plain text.
type eavesdropper struct {
	words
	keyrings atomic.Int64
}

func (e *eavesdropper) Merge(message []byte) (bool, error) {
	if isKeyring(message) {
		e.keyrings.Add(1)
		return false, nil
	}
	return e.words.Merge(message)
}

// Keys that are rotated while encryption is being turned on reach only the members that have keys.
func TestKeysNeverTravelInPlainText(t *testing.T) {
	var spy eavesdropper
	first := start(t, Config{ID: "first", Keyring: ringOf(t, "a"), AcceptPlain: true, Shared: meter(new(atomic.Int64))})
	seeds := []string{first.Gossip()}
	second := start(t, Config{ID: "second", Keyring: ringOf(t, "a"), AcceptPlain: true, Shared: meter(new(atomic.Int64)), Seeds: seeds})
	plain := start(t, Config{ID: "plain", Shared: &spy, Seeds: seeds})
	wait.For(t, slow, "three members", func() bool { return first.sees("second", Active) && first.sees("plain", Active) })

	if err := first.ChangeKeys(InstallKey, keyOf("b")); err != nil {
		t.Fatal(err)
	}
	if got, _ := second.Keys(); !slices.Equal(got, namesOf("a", "b")) {
		t.Errorf("the member with keys has %v, want both", got)
	}
	first.syncer.send(outgoing{to: plain.View().Self()})
	if n := spy.keyrings.Load(); n != 0 {
		t.Errorf("the member without keys has received the keyring %d times", n)
	}
	for addr, want := range map[string]bool{second.Gossip(): true, plain.Gossip(): false, "127.0.0.1:1": false} {
		page := first.syncer.pageFor(&pageRequest{Gossip: addr})
		if got := strings.Contains(string(page), `"keyring"`); got != want {
			t.Errorf("the page for %s has the keyring: %v, want %v", addr, got, want)
		}
	}
}
