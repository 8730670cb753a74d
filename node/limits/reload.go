package limits

import (
	"fmt"
	"maps"
	"slices"
)

// Reload makes edits of all changes in the limits file since it was read last. Entries that have not changed
// in the file stay as they are, since a command may have edited them. What a command has made is never deleted, and
// is replaced only by terms that the file has not had before.
//
// Each node reads its own file, and some see a change a minute later than others. If another node has already
// made an edit of the same change, this one does not repeat it: a command may have come after that edit.
func (r *Registry) Reload(file *Set) {
	if err := r.TryReload(file); err != nil {
		r.config.Logger.Error("the changed limits file is not taken over", "error", err)
	}
}

// TryReload is Reload, but returns why the file is refused. Nothing has changed then.
func (r *Registry) TryReload(file *Set) error {
	var before *Set
	var spared []Entry
	var heard map[ID][]Terms
	err := r.edit(FromFile, "", func(now *Set) (edits []Entry, _ error) {
		before = r.file
		r.file = file
		heard = maps.Clone(r.heard)
		edits, spared = r.fileEdits(before, slices.DeleteFunc(differences(before, file, now), r.wasHeard))
		return edits, nil
	})
	r.mu.Lock()
	defer r.mu.Unlock()
	if err != nil {
		// The next change of the file is compared with the last one that was taken over.
		r.file = before
		maps.Copy(heard, r.heard)
		r.heard = heard
		return fmt.Errorf("%w. Once this is mended, change the file again or run tokenring limits apply", err)
	}
	r.warnOfSpared(spared)
	if err := r.keepFile(); err != nil {
		r.onError(err)
	}
	return nil
}

// FileDigest returns a number that is the same on two nodes if the limits files that they have taken over mean the same.
func (r *Registry) FileDigest() uint32 {
	r.mu.Lock()
	file := r.file
	r.mu.Unlock()
	if known := r.fileDigest.Load(); known != nil && known.of == file {
		return known.sum
	}
	next := &fileDigest{of: file}
	for e := range file.allStored() { // without the lock, since there may be a million
		next.sum += uint32(hashOf(file, e))
	}
	r.fileDigest.Store(next)
	return next.sum
}

type fileDigest struct {
	of  *Set
	sum uint32
}

// undoOwnRemovals brings back the entries that an earlier run of this node has deleted because its limits file lacked
// them, if the file has them now. Without a journal, only this shows that a bad file was repaired during the stop.
func (r *Registry) undoOwnRemovals(merged []Entry) {
	var own []Entry
	for _, e := range merged {
		if e.Deleted && e.Origin == FromFile && e.Node == r.config.Node && e.Time <= r.started {
			own = append(own, e)
		}
	}
	if len(own) == 0 {
		return
	}
	err := r.edit(FromFile, "", func(now *Set) (edits []Entry, _ error) {
		inFile := r.file.finder()
		for _, e := range own {
			is, present := inFile(e.ID), now.written(e.ID)
			if is != nil && is.Origin == FromFile && present != nil && *present == e {
				edits = append(edits, *is)
				delete(r.heard, e.ID)
			}
		}
		edits, _ = r.fileEdits(r.file, now.concealed(edits))
		return edits, nil
	})
	if err != nil {
		r.config.Logger.Error("changes in the limits file since the last run are not taken over: run tokenring limits apply", "error", err)
	}
}

// wasHeard reports whether another node has made an edit of this change in its file, and forgets the edits up to that
// one. The caller holds the lock.
func (r *Registry) wasHeard(change Entry) bool {
	heard := r.heard[change.ID]
	delete(r.heard, change.ID)
	at := slices.Index(heard, change.Terms)
	if at >= 0 && at+1 < len(heard) {
		r.heard[change.ID] = heard[at+1:]
	}
	return at >= 0
}

// fileEdits decides which of the differences between the limits file from and the present one become edits. It also
// returns those that were dropped to spare a command's entry. The caller holds the lock.
//
// A removal or a return to earlier terms may be an accident. Its edit gets a version just above the entry that it
// replaces, so that it also yields to a command that this node has not received yet. Other changes have no version yet.
func (r *Registry) fileEdits(from *Set, changes []Entry) (edits, spared []Entry) {
	inFile := from.finder()
	inForce := r.set.finder()
	present := r.set.tracker(r.file, from)
	hadVanished, annotated := r.vanished.tester(r.file), map[ID]bool{}
	for _, e := range changes {
		old, highest := present(e.ID)
		was, is := inFile(e.ID), inForce(e.ID)
		if highest > 0 { // otherwise old is from one of the two files
			e.Earlier = old.history()
		}
		accidental := e.isRemoval() || lists(e.Earlier, &e.Terms) || hadVanished(&e)
		e.Earlier = withFileTerms(e.Earlier, was)
		byCommand := old != nil && old.Origin == FromCommand
		restored, restores := old.restoredBy(&e.Terms, r.Now)
		switch {
		case restores && annotated[old.ID]: // the deletion of another alias
		case restores:
			annotated[old.ID] = true
			restored.Earlier, restored.Version = e.Earlier, max(restored.Version, highest+1)
			edits, spared = append(edits, restored), append(spared, e)
		// A limit that a command has deleted may return, since nothing is limited without it. An override may not.
		case byCommand && (!old.Deleted || e.Key != "" && !e.Deleted) && !r.set.limits[e.Limit].isRemoved() && (accidental || old.Terms == e.Terms):
			if old.Terms != e.Terms && (was != nil || !e.Deleted) && !r.inEffect(&e, was, old) {
				spared = append(spared, e)
			}
			if e.Earlier != old.Earlier && !annotated[old.ID] {
				// The command was made at a node with another file, or by an older release.
				same := *old
				same.Earlier = e.Earlier
				same.Version = old.Version + 1
				annotated[old.ID] = true
				edits = append(edits, same)
			}
		case e.Deleted && (old == nil || old.Deleted || byCommand):
		case is != nil && is.Terms == e.Terms && is.Version > 0:
		default:
			if accidental && !byCommand {
				e.Version = highest + 1 + uint64(uint8(e.sum())) // differs for different edits: see nodeMask
			}
			e.Displaced = old.displacedBy(was)
			if byCommand && was != nil && e.Key == "" && !old.Deleted && !e.isRemoval() {
				r.keepCommands(&e, was, old)
			}
			edits = append(edits, e)
		}
	}
	return edits, spared
}

// isRemoval reports whether an edit deletes its ID, or returns the limit default to the built-in terms.
func (e *Entry) isRemoval() bool { return e.Deleted || e.Origin == FromNobody }
