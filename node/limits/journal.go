package limits

import (
	"cmp"
	"encoding/json"
	"errors"
	"fmt"
	"slices"
)

// A node with a data directory writes two journals. One has all edits, each written before its command returns. The
// other has the limits file as it was last read. With that, changes made to the file while the node was stopped become
// edits, just like changes made while it runs.

// A Journal keeps records on disk.
type Journal interface {
	Read() ([][]byte, error)
	Append(records ...[]byte) error // the records are on disk when it returns
	Replace(records [][]byte) error // replaces all records atomically
	Size() int64                    // in bytes
}

// Journals are the two journals of a node: Edits has all edits, and File has the limits file as it was last read.
type Journals struct{ Edits, File Journal }

// minCompact is the size in bytes above which the journal of edits may be compacted, which drops edits that newer ones
// have replaced.
const minCompact = 1 << 20

// Restore loads the edits of earlier runs from the journals, and from then on writes new edits to them. Call it before
// the node starts. If a later edit cannot be written, it still takes effect, and onError is called with the reason.
func (r *Registry) Restore(j Journals, onError func(error)) error {
	r.mu.Lock()
	defer r.mu.Unlock()
	edits, err := r.readJournal(j.Edits)
	if err != nil {
		return fmt.Errorf("read edits of limits: %w", err)
	}
	before, err := r.readJournal(j.File)
	if err != nil {
		return fmt.Errorf("read limits file of the last run: %w", err)
	}
	if err := r.checkChangedFile(before, edits); err != nil {
		r.refuseFile(err, fileOf(before, r.config.OnFailure))
	}
	if len(edits) > 0 {
		r.install(edits)
	}
	r.journals = j
	r.onError = onError
	r.compactedSize = j.Edits.Size()
	r.needsRewrite = slices.ContainsFunc(edits, r.set.hasPlaintextKey)
	r.rewriteJournal()
	defer func() {
		for name, overrides := range r.set.Dormant() {
			r.reportDormant(name, overrides)
		}
	}()
	if len(before) > 0 {
		old := fileOf(before, r.config.OnFailure)
		if slices.EqualFunc(slices.Collect(old.allStored()), slices.Collect(r.file.allStored()), sameTerms) {
			return nil
		}
		r.installFileChanges(old)
	}
	return r.saveFile()
}

func sameTerms(a, b *Entry) bool { return a.ID == b.ID && a.Terms == b.Terms }

// readJournal returns the edits in a journal. As a side effect it loads the journal's other data into the registry: the
// earlier definitions of limits that are now blocked or unlimited (see Set.Hidden), and the hashes of entries that were
// removed from the limits file. The caller holds the lock.
func (r *Registry) readJournal(j Journal) ([]Entry, error) {
	records, err := j.Read()
	if err != nil {
		return nil, err
	}
	var all []Entry
	for _, data := range records {
		m, err := r.readMessage(data)
		if err := cmp.Or(err, r.removed.read(data)); err != nil {
			return nil, err
		}
		r.set = r.set.withHidden(m.Hidden)
		all = append(all, m.Edits...)
	}
	return all, nil
}

// installFileChanges turns the changes in the limits file since the last run into edits, as Reload does. Their version
// is just above the highest one in the journal. So they win over the edits that this node knew, and lose to any edit
// that other nodes have made since.
func (r *Registry) installFileChanges(before *Set) {
	edits, spared := r.fileEdits(before, differences(before, r.file, r.set))
	r.removed.add(before, r.file)
	r.warnOfSpared(spared)
	replaced := r.set.replacedBy(edits)
	for i := range edits {
		e, was := &edits[i], r.set.stored(edits[i].ID)
		if was != nil && was.Version == 0 {
			was = before.stored(e.ID)
		}
		if e.Key == "" && !e.Deleted && was != nil {
			if err := checkBilledUsageStays(e.Limit, &was.Terms, &e.Terms); err != nil {
				r.config.Logger.Error("a limit keeps its previous definition, since colocate_with in the limits file would leave its billed usage behind",
					"limit", e.Limit, "error", err)
				e.Terms = r.heldTerms(e.Limit, &was.Terms, &e.Terms)
			}
			e.Terms, _ = r.safeStartupTerms(e.Limit, &was.Terms, &e.Terms, replaced)
			r.logEditWarnings(e.Limit, &was.Terms, &e.Terms)
			r.previousLimits = append(r.previousLimits, *was)
		}
	}
	r.set = r.set.withHidden(r.previousLimits)
	edits = r.set.withStoredKeys(edits)
	if len(edits) > 0 {
		r.stamp(edits, FromFile, "", r.version+1)
		r.install(edits)
	}
}

// saveFile writes the most recently read limits file to its journal. The caller holds the lock.
func (r *Registry) saveFile() error {
	if r.journals.File == nil {
		return nil
	}
	if err := r.journals.File.Replace(append(r.file.records(), r.removed.records()...)); err != nil {
		return fmt.Errorf("write limits file of this run: %w", err)
	}
	return nil
}

// appendToJournal writes edits to the journal. The caller holds the lock.
func (r *Registry) appendToJournal(entries []Entry) {
	j := r.journals.Edits
	if j == nil {
		return
	}
	if !r.needsRewrite {
		if err := j.Append(r.set.messages(slices.Values(entries))...); err != nil {
			r.needsRewrite, r.saveErr = true, err
			r.onError(fmt.Errorf("write edits of limits: %w", err))
			return
		}
		r.needsRewrite = j.Size() > max(minCompact, 4*r.compactedSize)
	}
	r.rewriteJournal()
}

// rewriteJournal replaces the journal of edits with the current edits if needsRewrite is set, as after a failed write
// or when the journal has grown too large. The caller holds the lock.
func (r *Registry) rewriteJournal() {
	if !r.needsRewrite || r.journals.Edits == nil {
		return
	}
	if err := r.journals.Edits.Replace(r.set.messages(r.set.edits())); err != nil {
		r.saveErr = err
		r.onError(fmt.Errorf("write all edits of limits: %w", err))
		return
	}
	r.needsRewrite = false
	r.saveErr = nil
	r.compactedSize = r.journals.Edits.Size()
}

// Flush retries writing the edits that could not be written to the journal earlier.
func (r *Registry) Flush() {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.rewriteJournal()
}

// Save is like Flush, but returns an error if an edit is still not on disk.
func (r *Registry) Save() error {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.rewriteJournal()
	return r.saveErr
}

// FileRecords returns the most recently accepted limits file as records for [FromRecords]. saved is true if this node
// runs on a stored copy instead of a file that it has read itself, so that a newer file may exist.
func (r *Registry) FileRecords() (records [][]byte, saved bool) {
	r.mu.Lock()
	file := r.file
	r.mu.Unlock()
	return file.records(), file.saved
}

// records encodes the entries of a limits file as messages. If there are several messages, each has their total number
// in the JSON field parts, which only FromRecords reads. A journal drops a damaged record, and without the count the
// remaining ones would look like a file with fewer limits.
func (s *Set) records() [][]byte {
	records := s.messages(func(yield func(Entry) bool) {
		for e := range s.allStored() {
			kept := *e
			kept.Version = 1 // readMessage rejects version 0; fileOf restores the 0 after reading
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

// FromRecords rebuilds a limits file from the records of Journals.File or [Registry.FileRecords]. keep can reject rules
// that this node cannot enforce, as in [ParseFor]. It returns an error if the records define no limit, since a node
// that had no file writes the same records as one with an empty file.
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

// ruleOfStored builds the rule of a single limit or override, ignoring other overrides that match the same key.
func (s *Set) ruleOfStored(e *Entry) *Rule {
	l := s.limits[e.Limit]
	return e.ruleFor(&l.entry, l.catalog, s.onFailure)
}

// fileOf builds the Set of a limits file from entries that were read from records. It resets their versions to 0.
func fileOf(entries []Entry, onFailure Policy) *Set {
	for i := range entries {
		entries[i].Version = 0
	}
	return newSet(entries, onFailure)
}
