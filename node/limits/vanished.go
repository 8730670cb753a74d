package limits

import (
	"bytes"
	"encoding/json"
	"fmt"
	"slices"

	"github.com/cespare/xxhash/v2"
)

// If a never edited entry leaves the limits file while its node is stopped, there is no edit that could carry its terms
// in Entry.Earlier. The node remembers it in the journal of the file instead, in a record that older releases skip.
type vanished struct {
	Hashes []uint64 `json:"vanished"` // see hashOf; the oldest first
}

const mostVanished = 100_000

// hashOf returns a hash of the ID and the terms of an entry in a file. It is the same for all aliases of a key.
func hashOf(file *Set, e *Entry) uint64 {
	return xxhash.Sum64String(e.Limit + " " + e.fingerprint() + file.limits[e.Limit].identity(e.Key))
}

// add remembers the entries that are in the file from but not in the file to.
func (v *vanished) add(from, to *Set) {
	find, known := to.finder(), v.tester(from)
	for e := range from.allStored() {
		if find(e.ID) == nil && !known(e) {
			v.Hashes = append(v.Hashes, hashOf(from, e))
		}
	}
	v.Hashes = v.Hashes[max(0, len(v.Hashes)-mostVanished):]
}

// tester returns a function that reports whether an entry of a file had vanished with the same terms.
func (v *vanished) tester(file *Set) func(*Entry) bool {
	sorted := slices.Sorted(slices.Values(v.Hashes))
	return func(e *Entry) bool {
		if len(sorted) == 0 {
			return false
		}
		_, found := slices.BinarySearch(sorted, hashOf(file, e))
		return found
	}
}

func (v *vanished) records() [][]byte {
	if len(v.Hashes) == 0 {
		return nil
	}
	data, _ := json.Marshal(v) // cannot fail for this type
	return [][]byte{data}
}

// read adopts a record of a journal if it is one that records has returned.
func (v *vanished) read(record []byte) error {
	if !bytes.HasPrefix(record, []byte(`{"vanished":`)) {
		return nil
	}
	if err := json.Unmarshal(record, v); err != nil {
		return fmt.Errorf("read vanished entries: %w", err)
	}
	return nil
}
