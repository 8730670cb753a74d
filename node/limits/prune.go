package limits

import (
	"fmt"
	"iter"
)

// With RegistryConfig.ProtectUsage, a prune keeps the plans that commands have assigned. No file has ever had them, so their absence
// from one says nothing, and deleting them would put paying customers on the limit's own parameters.

// assignsPlan reports whether an override gives its key a plan, now or after its expiry.
func (t *Terms) assignsPlan() bool {
	then := t.thenTerms()
	return t.Extras.Terms().Plan != "" || (then != nil && then.assignsPlan())
}

func (e *Entry) isPlanOfCommand() bool {
	return e.Origin == FromCommand && e.Displaced != appliedMark && e.assignsPlan()
}

// prunable yields the entries that a prune deletes if its file lacks them.
func (r *Registry) prunable(current *Set) iter.Seq[*Entry] {
	return func(yield func(*Entry) bool) {
		for e := range current.Entries() {
			isKept := r.config.ProtectUsage && e.isPlanOfCommand()
			if !isKept && !yield(e) {
				return
			}
		}
	}
}

// appliedMark is the Entry.Displaced of a plan assignment that Apply has taken from a file, and that a later file may therefore prune.
// Older nodes pass that field on, whereas they would drop a new one.
const appliedMark = "applied"

func markApplied(edits []Entry) {
	for i := range edits {
		if edits[i].assignsPlan() {
			edits[i].Displaced = appliedMark
		}
	}
}

// PruneWarnings says which plans Apply keeps in spite of prune, although a file lacks them.
func (r *Registry) PruneWarnings(file []byte) (all []string) {
	if !r.config.ProtectUsage {
		return nil
	}
	wanted, err := r.parse(file)
	if err != nil {
		return nil
	}
	current, find := r.Set(), wanted.aliasFinder()
	for name := range wanted.Names() {
		kept := 0
		for e := range current.EntriesOf(name) {
			if e.isPlanOfCommand() && find(e.ID) == nil {
				kept++
			}
		}
		if kept > 0 {
			all = append(all, fmt.Sprintf("%s: --protect-usage keeps the plans that commands have assigned (keys: %d): "+
				"to remove one, run tokenring limits rm %[1]s --key KEY", name, kept))
		}
	}
	return all
}
