package admin

import (
	"encoding/json"
	"errors"
	"fmt"
	"net/http"

	"github.com/tokenring/tokenring/node/members"
)

// A Keyring has the keys that encrypt gossip. They are secret, so only their names are shown.
type Keyring interface {
	Keys() (names []string, err error) // the first key is in use
	ChangeKeys(change members.KeyChange, key string) error
}

type keyringHandler struct {
	keyring Keyring
	auditor
}

func (h keyringHandler) register(mux router) {
	mux.HandleFunc("GET /v1/keyring", func(w http.ResponseWriter, _ *http.Request) { h.show(w) })
	mux.HandleFunc("POST /v1/keyring/{change}", h.change)
}

// A KeyList is the response to GET /v1/keyring, and to changes of the keyring.
type KeyList struct {
	Keys []Key `json:"keys"`
}

// A Key is a gossip key. Every installed key can decrypt gossip, and the one in use also encrypts it.
type Key struct {
	Name  string `json:"name"`
	InUse bool   `json:"in_use"`
}

func (h keyringHandler) show(w http.ResponseWriter) {
	names, err := h.keyring.Keys()
	if err != nil {
		respondError(w, err)
		return
	}
	var list KeyList
	for i, name := range names {
		list.Keys = append(list.Keys, Key{name, i == 0})
	}
	respond(w, http.StatusOK, list)
}

func (h keyringHandler) change(w http.ResponseWriter, r *http.Request) {
	var body struct {
		Key string `json:"key"`
	}
	data, err := readBody(w, r)
	if err == nil && (json.Unmarshal(data, &body) != nil || body.Key == "") {
		err = errors.New(`the body has no key: expected {"key":"..."}`)
	}
	if err == nil {
		err = h.changeKeys(r, body.Key)
	}
	if err != nil {
		respondError(w, fmt.Errorf("change keys: %w", err))
		return
	}
	h.show(w)
}

func (h keyringHandler) changeKeys(r *http.Request, key string) error {
	change := members.KeyChange(r.PathValue("change"))
	before, _ := h.keyring.Keys() // fails only if there is no keyring, in which case ChangeKeys fails too
	if err := h.keyring.ChangeKeys(change, key); err != nil {
		return err
	}
	after, _ := h.keyring.Keys()
	h.audit(r).KeysChanged(change, before, after)
	return nil
}
