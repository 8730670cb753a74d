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

// A Keyring holds the gossip encryption keys. Messages are encrypted with the first key, and can be decrypted with any.
// The keyring is replicated: an edit on one node reaches the others as Shared data, and the newest edit replaces all
// keys.
//
// A member can only decrypt messages whose key it has, so keys are rotated in steps: see [Members.ChangeKeys].
type Keyring struct {
	ring *memberlist.Keyring

	mu           sync.Mutex // guards what follows, and the content of the ring
	state        keyringState
	reloadedKeys [][]byte // the keys from the last Reload of the key file, which tryNextKey falls back on; or nil
	fileKeys     [][]byte // the keys of the key file as it was read last

	saver keyringSaver
}

// keyringState is the keyring in the form that nodes send to each other.
type keyringState struct {
	Version uint64   `json:"version"` // incremented by each edit; 0 means that the keys are from the local file
	Author  string   `json:"by"`      // id of the node that made the edit
	Keys    [][]byte `json:"keys"`    // messages are encrypted with the first one
}

// compare orders keyring edits from older to newer. Ties are broken so that all nodes get the same order.
func (s *keyringState) compare(t *keyringState) int {
	return cmp.Or(cmp.Compare(s.Version, t.Version), cmp.Compare(s.Author, t.Author), slices.CompareFunc(s.Keys, t.Keys, bytes.Compare))
}

// maxKeys limits the size of a keyring. It is more than a key rotation needs.
const maxKeys = 10

// ParseKeyring parses a file with one key per line, each 16, 24 or 32 random bytes in base64. Messages are encrypted
// with the first key. Empty lines and lines that begin with # are ignored.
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
	return &Keyring{ring: ring, state: keyringState{Keys: keys}, fileKeys: keys}, nil
}

// parseKey decodes a base64 key. Its errors do not quote the input, which may be a secret.
func parseKey(text string) ([]byte, error) {
	key, err := base64.StdEncoding.DecodeString(text)
	if err != nil || memberlist.ValidateKey(key) != nil {
		return nil, errors.New("this is not a key: expected 16, 24 or 32 random bytes in base64, as openssl rand -base64 32 makes them")
	}
	return key, nil
}

// keyName returns a short fingerprint that identifies a key to operators and in logs without revealing it.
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

// message encodes the keyring for other nodes. It returns nil before the first edit, since until then each node uses
// its own key file.
func (k *Keyring) message() []byte {
	k.mu.Lock()
	defer k.mu.Unlock()
	if k.state.Version == 0 {
		return nil
	}
	data, _ := json.Marshal(keyringMessage{&k.state}) // cannot fail for this type
	return data
}

// A keyringMessage carries the keyring between nodes. The name of its only field distinguishes it from the messages of
// Config.Shared.
type keyringMessage struct {
	Keyring *keyringState `json:"keyring"`
}

func isKeyring(message []byte) bool { return bytes.HasPrefix(message, []byte(`{"keyring":`)) }

// merge adopts the keyring in a message from another node if it is newer than this one.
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
	defer k.save()
	k.mu.Lock()
	defer k.mu.Unlock()
	if next.Version == 0 || next.compare(&k.state) <= 0 {
		// Keys from a file (version 0) are never adopted, since the files differ while an operator updates them node by
		// node.
		return false, nil
	}
	return true, k.set(*next)
}

// set replaces the state, and updates memberlist's keyring to match. The caller holds the lock.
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

// Reload stores the keys of a key file that has changed since ParseKeyring. They do not take effect at once, because
// the cluster has agreed on its keys and may have removed some that are still in the file. The node tries them only if
// other nodes cannot decrypt its messages.
func (k *Keyring) Reload(file []byte) error {
	next, err := ParseKeyring(file)
	if err != nil {
		return err
	}
	k.mu.Lock()
	defer k.mu.Unlock()
	k.reloadedKeys, k.fileKeys = next.state.Keys, next.state.Keys
	return nil
}

// tryNextKey switches to another of this node's keys, including those of a reloaded file. It is called when no other
// node can decrypt this node's messages, because the cluster removed the key while this node was down or stalled. It
// also resets the keyring's version, so that the cluster's keyring wins the next merge and no removed key comes back.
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
	// UseKey moves a key to the front of the ring, so the last key is the one that was tried longest ago.
	if err := k.ring.UseKey(keys[len(keys)-1]); err == nil {
		k.state = keyringState{Keys: slices.Clone(k.ring.GetKeys())}
	}
}

func containsKey(keys [][]byte, key []byte) bool {
	return slices.ContainsFunc(keys, func(k []byte) bool { return bytes.Equal(k, key) })
}

// publishFileKeys raises the keys from this node's key file to version 1. Version 0 is never replicated, so only then
// can they reach nodes whose files differ. It does nothing if the keyring has been edited before.
func (k *Keyring) publishFileKeys(author string) error {
	if k.message() != nil {
		return nil
	}
	return k.edit(author, func(keys [][]byte) ([][]byte, error) { return keys, nil })
}

// edit applies change to a copy of the keys, and stores the result as the next version of the keyring.
func (k *Keyring) edit(author string, change func(keys [][]byte) ([][]byte, error)) error {
	defer k.save()
	k.mu.Lock()
	defer k.mu.Unlock()
	keys, err := change(slices.Clone(k.state.Keys))
	if err != nil {
		return err
	}
	return k.set(keyringState{Version: k.state.Version + 1, Author: author, Keys: keys})
}

// sharedKeyring is a Shared that replicates the keyring together with the other shared data.
type sharedKeyring struct {
	rest    Shared // Config.Shared; may be nil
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

// The steps of a key rotation.
const (
	InstallKey KeyChange = "install" // adds a key, given in base64, with which all members can then decrypt
	UseKey     KeyChange = "use"     // makes all members encrypt with a key, given by name or in base64
	RemoveKey  KeyChange = "remove"  // removes a key, given by name or in base64, from all members
)

// Errors with which ChangeKeys rejects a change.
var (
	ErrNoKeys  = errors.New("gossip is not encrypted: start the nodes with --gossip-keys")
	ErrMissing = errors.New("the keys were not changed, since some nodes do not respond: try again when they are back or have left the cluster")
)

// Keys returns the names (short fingerprints) of the gossip keys. The first key is used for encryption.
func (m *Members) Keys() ([]string, error) {
	if m.config.Keyring == nil {
		return nil, ErrNoKeys
	}
	return m.config.Keyring.names(), nil
}

// ChangeKeys changes the gossip keys of all members. It first sends the current keys to every live member, and returns
// ErrMissing if that fails for any. Otherwise the change could leave a member unable to decrypt messages.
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
	m.config.Logger.Info("gossip keys changed", "keys", k.names())
	m.Tell([][]byte{k.message()})
	return nil
}

// applyKeyChange returns the keys after a change, or an error if the change is not allowed.
func applyKeyChange(keys [][]byte, change KeyChange, wanted string) ([][]byte, error) {
	if change == InstallKey {
		key, err := parseKey(wanted)
		switch {
		case err != nil:
			return nil, err
		case containsKey(keys, key):
			return nil, fmt.Errorf("key %s is already installed", keyName(key))
		case len(keys) == maxKeys:
			return nil, fmt.Errorf("%d keys are installed, which is the maximum: remove one first", maxKeys)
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
		return nil, fmt.Errorf("%q is not a keyring operation: expected %s, %s or %s", change, InstallKey, UseKey, RemoveKey)
	case at == 0:
		return nil, fmt.Errorf("key %s is in use: use another one first", keyName(keys[0]))
	}
	return slices.Delete(keys, at, at+1), nil
}
