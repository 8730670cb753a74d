package members

import (
	"bytes"
	"cmp"
	"crypto/sha256"
	"encoding/base64"
	"encoding/hex"
	"encoding/json"
	"errors"
	"fmt"
	"hash/fnv"
	"slices"
	"strings"
	"sync"

	"github.com/hashicorp/memberlist"
)

// A Keyring holds the keys of gossip. Messages are encrypted with the first key, and can be read with any.
// All nodes share one keyring: an edit at one node reaches the others through Shared, and the newest edit
// replaces all keys.
//
// A member can only read what is encrypted with a key that it has: see ChangeKeys.
type Keyring struct {
	ring *memberlist.Keyring

	mu           sync.Mutex // guards what follows, and the content of the ring
	state        keyringState
	reloadedKeys [][]byte // keys of the file, if that has changed since the start
}

// keyringState is the keyring as nodes send it to each other.
type keyringState struct {
	Version uint64   `json:"version"` // 0 is the file's, before any edit
	Author  string   `json:"by"`      // the node where the edit was made
	Keys    [][]byte `json:"keys"`    // messages are encrypted with the first one
}

// compare orders edits by age. All nodes get the same order.
func (s *keyringState) compare(t *keyringState) int {
	return cmp.Or(cmp.Compare(s.Version, t.Version), cmp.Compare(s.Author, t.Author), slices.CompareFunc(s.Keys, t.Keys, bytes.Compare))
}

// mostKeys is more than a rotation needs.
const maxKeys = 10

// ParseKeyring reads a file with one key a line, each 16, 24 or 32 random bytes in base64. Messages are
// encrypted with the first one. Empty lines and lines that begin with # are ignored.
func ParseKeyring(file []byte) (*Keyring, error) {
	var keys [][]byte
	number := 0
	for line := range strings.Lines(string(file)) {
		number++
		line = strings.TrimSpace(line)
		if line == "" || line[0] == '#' {
			continue
		}
		key, err := parseKey(line)
		if err != nil {
			return nil, fmt.Errorf("line %d: %w", number, err)
		}
		keys = append(keys, key)
	}
	if len(keys) == 0 || len(keys) > maxKeys {
		return nil, fmt.Errorf("%d keys: expected 1 to %d", len(keys), maxKeys)
	}
	ring, err := memberlist.NewKeyring(keys, keys[0])
	if err != nil {
		return nil, fmt.Errorf("make keyring: %w", err)
	}
	return &Keyring{ring: ring, state: keyringState{Keys: keys}}, nil
}

// parseKey reads a key. Its errors do not repeat the text, which may be a secret.
func parseKey(text string) ([]byte, error) {
	key, err := base64.StdEncoding.DecodeString(text)
	if err != nil || memberlist.ValidateKey(key) != nil {
		return nil, errors.New("this is not a key: expected 16, 24 or 32 random bytes in base64, as openssl rand -base64 32 makes them")
	}
	return key, nil
}

// keyName returns the name of a key for people and logs. It does not reveal the key.
func keyName(key []byte) string {
	sum := sha256.Sum256(key)
	return hex.EncodeToString(sum[:4])
}

func encodeKey(key []byte) string { return base64.StdEncoding.EncodeToString(key) }

func (k *Keyring) names() []string {
	k.mu.Lock()
	defer k.mu.Unlock()
	var names []string
	for _, key := range k.state.Keys {
		names = append(names, keyName(key))
	}
	return names
}

// message returns the keyring for other nodes, or nil before the first edit: until then each uses its file.
func (k *Keyring) message() []byte {
	k.mu.Lock()
	defer k.mu.Unlock()
	if k.state.Version == 0 {
		return nil
	}
	data, _ := json.Marshal(keyringMessage{&k.state}) // cannot fail for this type
	return data
}

// A keyringMessage differs from the messages of Config.Shared by its only field.
type keyringMessage struct {
	Keyring *keyringState `json:"keyring"`
}

func isKeyring(message []byte) bool { return bytes.HasPrefix(message, []byte(`{"keyring":`)) }

// merge takes over the keyring of another node if its edit is newer.
func (k *Keyring) merge(message []byte) (updated bool, err error) {
	m := keyringMessage{new(keyringState)}
	if err := json.Unmarshal(message, &m); err != nil || m.Keyring == nil {
		return false, errors.New("read keyring: it is not one")
	}
	next := m.Keyring
	if len(next.Keys) == 0 || len(next.Keys) > maxKeys {
		return false, fmt.Errorf("read keyring: %d keys: expected 1 to %d", len(next.Keys), maxKeys)
	}
	for _, key := range next.Keys {
		if err := memberlist.ValidateKey(key); err != nil {
			return false, fmt.Errorf("read keyring: %w", err)
		}
	}
	k.mu.Lock()
	defer k.mu.Unlock()
	if next.Version == 0 || next.compare(&k.state) <= 0 {
		return false, nil // also not that of a file: files differ while an operator changes them node by node
	}
	return true, k.set(*next)
}

// set takes over a state, and puts its keys into the ring. The caller holds the lock.
func (k *Keyring) set(next keyringState) error {
	for _, key := range next.Keys {
		if err := k.ring.AddKey(key); err != nil {
			return fmt.Errorf("add key: %w", err)
		}
	}
	if err := k.ring.UseKey(next.Keys[0]); err != nil {
		return fmt.Errorf("use key: %w", err)
	}
	for _, key := range k.state.Keys {
		if !containsKey(next.Keys, key) {
			if err := k.ring.RemoveKey(key); err != nil {
				return fmt.Errorf("remove key: %w", err)
			}
		}
	}
	k.state = next
	return nil
}

// Reload notes the keys of a file that has changed since ParseKeyring. They are not used at once: the nodes
// have agreed on their keys, and may have removed some of those in the file. Only a node that is cut off
// tries them: see switchKey.
func (k *Keyring) Reload(file []byte) error {
	next, err := ParseKeyring(file)
	if err != nil {
		return err
	}
	k.mu.Lock()
	defer k.mu.Unlock()
	k.reloadedKeys = next.state.Keys
	return nil
}

// switchKey encrypts with another key of this node, since no other node could read the one before: they have
// removed it while this node was away or suspended. The edits that this node knew are forgotten, so that
// those of the others count and no key that they have removed comes back.
func (k *Keyring) tryNextKey() {
	k.mu.Lock()
	defer k.mu.Unlock()
	for _, key := range k.reloadedKeys {
		_ = k.ring.AddKey(key) // fails only for an invalid key
	}
	keys := k.ring.GetKeys()
	if len(keys) <= 1 {
		return
	}
	// The ring has the key in use first, so the last one is the one that was tried longest ago.
	if err := k.ring.UseKey(keys[len(keys)-1]); err == nil {
		k.state = keyringState{Keys: slices.Clone(k.ring.GetKeys())}
	}
}

func containsKey(keys [][]byte, key []byte) bool {
	return slices.ContainsFunc(keys, func(k []byte) bool { return bytes.Equal(k, key) })
}

// publishFile makes the keys of this node's file the first edit, since the files of others may differ. After
// an edit it does nothing.
func (k *Keyring) publishFileKeys(author string) error {
	if k.message() != nil {
		return nil
	}
	return k.edit(author, func(keys [][]byte) ([][]byte, error) { return keys, nil })
}

// edit changes the keys and makes that the newest edit.
func (k *Keyring) edit(author string, change func(keys [][]byte) ([][]byte, error)) error {
	k.mu.Lock()
	defer k.mu.Unlock()
	keys, err := change(slices.Clone(k.state.Keys))
	if err != nil {
		return err
	}
	return k.set(keyringState{Version: k.state.Version + 1, Author: author, Keys: keys})
}

// sharedKeyring adds a keyring to the data that nodes share.
type sharedKeyring struct {
	rest    Shared // may be nil
	keyring *Keyring
}

func (s sharedKeyring) Digest() uint64 {
	h := fnv.New64a()
	h.Write(s.keyring.message())
	if s.rest == nil {
		return h.Sum64()
	}
	return h.Sum64() ^ s.rest.Digest()
}

func (s sharedKeyring) Messages() (all [][]byte) {
	if s.rest != nil {
		all = s.rest.Messages()
	}
	if m := s.keyring.message(); m != nil {
		all = append(all, m)
	}
	return all
}

func (s sharedKeyring) Merge(message []byte) (news bool, err error) {
	if isKeyring(message) {
		return s.keyring.merge(message)
	}
	if s.rest == nil {
		return false, errors.New("read news: this node shares nothing but keys")
	}
	return s.rest.Merge(message)
}

// A KeyChange is a step in rotating the gossip keys: install the new key, use it, remove the old one.
type KeyChange string

// The changes.
const (
	InstallKey KeyChange = "install" // all members can read what is encrypted with it; the key is given in base64
	UseKey     KeyChange = "use"     // all members encrypt with it; it is given by its name or in base64
	RemoveKey  KeyChange = "remove"  // all members forget it; it is given in the same way
)

// Errors of a change that was not made.
var (
	ErrNoKeys  = errors.New("gossip is not encrypted: start the nodes with --gossip-keys")
	ErrMissing = errors.New("the keys stay as they are, since some nodes do not answer: try again when they are back, or gone for good")
)

// Keys returns the names of the gossip keys. The first one is in use.
func (m *Members) Keys() ([]string, error) {
	if m.config.Keyring == nil {
		return nil, ErrNoKeys
	}
	return m.config.Keyring.names(), nil
}

// ChangeKeys changes the keys of all members. Before that it makes sure that all have the present keys:
// otherwise a member could be sent messages that it cannot read.
func (m *Members) ChangeKeys(change KeyChange, key string) error {
	k := m.config.Keyring
	if k == nil {
		return ErrNoKeys
	}
	if err := k.publishFileKeys(m.config.ID); err != nil {
		return err
	}
	if missing := m.Tell([][]byte{k.message()}); len(missing) > 0 {
		return fmt.Errorf("%w: %s", ErrMissing, strings.Join(missing, ", "))
	}
	if err := k.edit(m.config.ID, func(keys [][]byte) ([][]byte, error) { return applyKeyChange(keys, change, key) }); err != nil {
		return err
	}
	m.config.Logger.Info("keys of gossip changed", "keys", k.names())
	m.Tell([][]byte{k.message()})
	return nil
}

// changed returns the keys after a change, or why the change cannot be made.
func applyKeyChange(keys [][]byte, change KeyChange, wanted string) ([][]byte, error) {
	if change == InstallKey {
		key, err := parseKey(wanted)
		switch {
		case err != nil:
			return nil, err
		case containsKey(keys, key):
			return nil, fmt.Errorf("key %s is there already", keyName(key))
		case len(keys) == maxKeys:
			return nil, fmt.Errorf("there are %d keys, and no more may be: remove one first", maxKeys)
		}
		return append(keys, key), nil
	}
	at := slices.IndexFunc(keys, func(key []byte) bool { return keyName(key) == wanted || encodeKey(key) == wanted })
	switch {
	case at < 0:
		return nil, errors.New("there is no such key: expected one that is installed, or its name")
	case change == UseKey:
		key := keys[at]
		return slices.Insert(slices.Delete(keys, at, at+1), 0, key), nil
	case change != RemoveKey:
		return nil, fmt.Errorf("%q is no change of keys: expected %s, %s or %s", change, InstallKey, UseKey, RemoveKey)
	case at == 0:
		return nil, fmt.Errorf("key %s is in use: use another one first", keyName(keys[0]))
	}
	return slices.Delete(keys, at, at+1), nil
}
