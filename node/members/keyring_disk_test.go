package members

import (
	"bytes"
	"errors"
	"slices"
	"testing"
)

type memoryLog struct {
	records [][]byte
	err     error
}

func (l *memoryLog) Read() ([][]byte, error) { return l.records, nil }

func (l *memoryLog) Replace(records [][]byte) error {
	if l.err == nil {
		l.records = records
	}
	return l.err
}

func TestKeyringOnDisk(t *testing.T) {
	key := func(b byte) []byte { return bytes.Repeat([]byte{b}, 16) }
	log := &memoryLog{err: errors.New("disk full")}
	start := func(inFile []byte) *Keyring {
		k, err := ParseKeyring([]byte(encodeKey(inFile)))
		if err != nil || k.Restore(log) != nil {
			t.Fatal("the keyring does not start:", err)
		}
		return k
	}
	expect := func(when string, k *Keyring, inUse []byte, wantFile, wantLog bool) {
		t.Helper()
		if inFile, inLog := k.Stored(); inFile != wantFile || inLog != wantLog || !slices.Equal(k.names(), []string{keyName(inUse)}) {
			t.Errorf("%s: the keys are %v, in the file %t, in the log %t", when, k.names(), inFile, inLog)
		}
	}
	k := start(key(1))
	if err := k.edit("a", func([][]byte) ([][]byte, error) { return [][]byte{key(2)}, nil }); err != nil {
		t.Fatal(err)
	}
	expect("with a full disk", k, key(2), false, false)
	log.err = nil
	expect("after its repair", k, key(2), false, true)
	expect("after a restart", start(key(1)), key(2), false, true)
	if err := k.Reload([]byte(encodeKey(key(3)))); err != nil {
		t.Fatal(err)
	}
	expect("with another file", k, key(2), false, false)
	expect("after a restart with that file", start(key(3)), key(3), true, false)
}
