package limits

import (
	"encoding/json"
	"errors"
	"fmt"
	"slices"
)

// FileRecords returns the limits file that was taken over last, as records for [FromRecords]. saved reports whether that file
// has itself come from records.
func (r *Registry) FileRecords() (records [][]byte, saved bool) {
	r.mu.Lock()
	file := r.file
	r.mu.Unlock()
	return file.records(), file.saved
}

// records returns the entries of a limits file as messages. If there are several, each has their number in the field parts, which
// only FromRecords reads: a log drops a damaged record, and the others would pass for a file with fewer limits.
func (s *Set) records() [][]byte {
	records := s.messages(func(yield func(Entry) bool) {
		for e := range s.allStored() {
			kept := *e
			kept.Version = 1 // an edit has to have one; it does not count
			if !yield(kept) {
				return
			}
		}
	})
	if len(records) > 1 {
		for i, object := range records {
			records[i] = fmt.Appendf(nil, `{"parts":%d,%s`, len(records), object[1:])
		}
	}
	return records
}

// checkParts returns an error if some records of a limits file are missing.
func checkParts(records [][]byte) error {
	found, written := 0, 0
	for _, data := range records {
		var m struct{ Parts int }
		if err := json.Unmarshal(data, &m); err != nil {
			return err
		}
		if m.Parts > 0 {
			found, written = found+1, m.Parts
		}
	}
	if found != written {
		return fmt.Errorf("only %d of its %d records are left", found, written)
	}
	return nil
}

// FromRecords returns the limits file in the records of Journals.File or [Registry.FileRecords]. keep is as for [ParseFor]. It
// returns an error if the file defines no limit, since a node without a file leaves the same records.
func FromRecords(records [][]byte, onFailure Policy, keep func(*Rule) error) (*Set, error) {
	if err := checkParts(records); err != nil {
		return nil, fmt.Errorf("read a saved limits file: %w", err)
	}
	var entries []Entry
	reader := NewRegistry(RegistryConfig{OnFailure: onFailure})
	for _, data := range records {
		m, err := reader.readMessage(data)
		if err != nil {
			return nil, fmt.Errorf("read a saved limits file: %w", err)
		}
		entries = append(entries, m.Edits...)
	}
	if !slices.ContainsFunc(entries, func(e Entry) bool { return e.Origin == FromFile }) {
		return nil, errors.New("no limits of a file")
	}
	set := fileOf(entries, onFailure)
	set.saved = true
	for name := range set.Names() {
		for e := range set.storedOf(name) {
			if err := keep(set.ruleOfStored(e)); err != nil {
				return nil, fmt.Errorf("limit %s: %w", name, err)
			}
		}
	}
	return set, nil
}

// ruleOfStored returns the rule of a limit or an override.
func (s *Set) ruleOfStored(e *Entry) *Rule {
	l := s.limits[e.Limit]
	return e.ruleFor(&l.entry, l.catalog, s.onFailure)
}

// fileOf returns the limits file with the entries of some records.
func fileOf(entries []Entry, onFailure Policy) *Set {
	for i := range entries {
		entries[i].Version = 0
	}
	return newSet(entries, onFailure)
}
