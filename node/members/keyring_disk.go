package members

import (
	"bytes"
	"encoding/json"
	"strings"
	"sync"
)

// A keyringLog stores records durably, as a datadir.Log does.
type keyringLog interface {
	Read() ([][]byte, error)
	Replace(records [][]byte) error
}

// A keyringSaver writes each edit of a keyring to disk.
type keyringSaver struct {
	mu    sync.Mutex // held during a write, and taken before Keyring.mu; guards the fields below
	log   keyringLog // nil without a data directory
	saved []byte     // the Keyring.message that is on disk
	file  string     // savedKeyring.File on disk
}

// A savedKeyring is the record on disk.
type savedKeyring struct {
	Message json.RawMessage `json:"message"`
	// File has the names of the keys in the key file at the time of the edit. If the file has changed since, it is newer, and wins.
	File string `json:"file"`
}

func (k *Keyring) fileNames() string {
	k.mu.Lock()
	defer k.mu.Unlock()
	var names []string
	for _, key := range k.fileKeys {
		names = append(names, keyName(key))
	}
	return strings.Join(names, ",")
}

// Restore adopts the keys that the cluster had when this node last ran, unless the key file has changed since. It saves later
// edits in the log. Call it before the keyring is used.
func (k *Keyring) Restore(log keyringLog) error {
	records, err := log.Read()
	if err != nil {
		return err
	}
	var last savedKeyring
	if len(records) > 0 && json.Unmarshal(records[0], &last) == nil && last.File == k.fileNames() {
		_, err = k.merge(last.Message)
	}
	k.saver.mu.Lock()
	defer k.saver.mu.Unlock()
	k.saver.log, k.saver.saved, k.saver.file = log, last.Message, last.File
	return err
}

// save writes the keyring unless it is on disk, and reports whether a restart would use it. The caller holds no lock.
func (k *Keyring) save() bool {
	s := &k.saver
	s.mu.Lock()
	defer s.mu.Unlock()
	next := savedKeyring{k.message(), k.fileNames()}
	switch {
	case s.log == nil || next.Message == nil:
		return false
	case bytes.Equal(next.Message, s.saved):
		return s.file == next.File
	}
	record, _ := json.Marshal(next) // cannot fail for this type
	if s.log.Replace([][]byte{record}) != nil {
		return false // Stored tries again, and tokenring doctor reports the failure
	}
	s.saved, s.file = next.Message, next.File
	return true
}

// Stored says where a restarted node would find the key that is in use.
func (k *Keyring) Stored() (inFile, inLog bool) {
	inLog = k.save()
	k.mu.Lock()
	defer k.mu.Unlock()
	return containsKey(k.fileKeys, k.state.Keys[0]), inLog
}
