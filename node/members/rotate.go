package members

import (
	"errors"
	"fmt"
	"slices"
	"strings"
)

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
	if err := k.publishFile(m.config.ID); err != nil {
		return err
	}
	if missing := m.Tell([][]byte{k.message()}); len(missing) > 0 {
		return fmt.Errorf("%w: %s", ErrMissing, strings.Join(missing, ", "))
	}
	if err := k.edit(m.config.ID, func(keys [][]byte) ([][]byte, error) { return changed(keys, change, key) }); err != nil {
		return err
	}
	m.config.Logger.Info("keys of gossip changed", "keys", k.names())
	m.Tell([][]byte{k.message()})
	return nil
}

// changed returns the keys after a change, or why the change cannot be made.
func changed(keys [][]byte, change KeyChange, wanted string) ([][]byte, error) {
	if change == InstallKey {
		key, err := parseKey(wanted)
		switch {
		case err != nil:
			return nil, err
		case contains(keys, key):
			return nil, fmt.Errorf("key %s is there already", keyName(key))
		case len(keys) == mostKeys:
			return nil, fmt.Errorf("there are %d keys, and no more may be: remove one first", mostKeys)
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
