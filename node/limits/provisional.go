package limits

import (
	"fmt"
	"slices"
	"time"

	"github.com/cespare/xxhash/v2"
)

// An isolated node cannot tell whether it is the first of a new cluster, or has restarted without reaching one that has edits.
// Refusing edits would stop the former, and usual ones would erase what the latter has never seen. So its edits are provisional. They
// apply at once, and stay unless the cluster turns out to have something that they would destroy:
//
//   - Their versions are just above those that the node knows, so each unseen edit of the same entry wins.
//   - An edit of a limit is undone if unseen overrides, bans or grants depend on what it has removed.
//   - A command cannot change the period of a quota that the cluster may have too. The usage that this ends would not return.

// provisional is what a registry remembers of its provisional edits.
type provisional struct {
	newest uint64 // version of the last one; 0 if there is none
	// undo has the entries that reverse the edits of a limit, by its name. The first is that of the limit itself.
	undo map[string][]Entry
	// created has the names of the limits that the node did not know before.
	created map[string]bool
	met     time.Time // when the first edits of other nodes arrived afterwards
}

// Isolated reports whether edits are provisional now: see RegistryConfig.Isolated.
func (r *Registry) Isolated() bool { return r.config.Isolated != nil && r.config.Isolated() }

// provisionalVersion is next for an isolated node, given the Unix time in microseconds. The caller holds the lock.
func (r *Registry) provisionalVersion(now int64) uint64 {
	// The cluster may have kept provisional edits of an earlier time, which must win too. So the floor falls as time passes, by
	// about a thousand edits a second, and is below all versions that a clock has given since 1988.
	floor := uint64(maxVersion/2-now) / 8
	// The step leaves room for an undo, and differs between nodes for the reason that nodeMask gives.
	return max(r.version, floor) + 2 + uint64(uint8(xxhash.Sum64String(r.config.Node)))
}

// refuseProvisionalPeriods returns an error if the node is isolated, and entries give another period to a quota that it has not
// created itself. The caller holds the lock.
func (r *Registry) refuseProvisionalPeriods(made []Entry) error {
	if !r.Isolated() {
		return nil
	}
	after := r.set.With(made)
	for i := range made {
		e := &made[i]
		was, is := r.set.Resolve(e.Limit, e.Key), after.Resolve(e.Limit, e.Key)
		if was == nil || is == nil || r.provisional.created[e.Limit] {
			continue
		}
		if was.Limit.IsQuota() && is.Limit.IsQuota() && was.Limit.Kind() != is.Limit.Kind() {
			return fmt.Errorf("quota: this node has not reached its cluster, whose usage of %q another period could erase: "+
				"expected the same period until it has joined, or use another node", e.Limit)
		}
	}
	return nil
}

// noteProvisional prepares to undo provisional edits, before they are adopted. The caller holds the lock.
func (r *Registry) noteProvisional(made []Entry) {
	p := &r.provisional
	if p.undo == nil {
		p.undo, p.created = map[string][]Entry{}, map[string]bool{}
	}
	reverse := func(e, old *Entry) Entry {
		undo := *old
		undo.Version, undo.Node, undo.Time = e.Version+1, r.config.Node, e.Time
		return undo
	}
	edited := map[string]bool{}
	for i := range made {
		e := &made[i]
		p.newest = max(p.newest, e.Version)
		if e.Key != "" {
			continue
		}
		p.created[e.Limit] = p.created[e.Limit] || r.set.stored(e.ID) == nil
		if undo := p.undo[e.Limit]; undo != nil {
			undo[0] = reverse(e, &undo[0])
		} else if old := r.set.stored(e.ID); old != nil {
			p.undo[e.Limit] = []Entry{reverse(e, old)}
		}
		edited[e.Limit] = p.undo[e.Limit] != nil
	}
	for i := range made {
		if e := &made[i]; e.Key != "" && edited[e.Limit] {
			if old := r.set.replaced(e); old != nil {
				p.undo[e.Limit] = append(p.undo[e.Limit], reverse(e, old))
			}
		}
	}
}

// warnOfOverruled logs the provisional edits that earlier ones of the cluster are about to replace. The caller holds the lock.
func (r *Registry) warnOfOverruled(newer []Entry) {
	if r.provisional.newest == 0 {
		return
	}
	var overruled []Entry
	for i := range newer {
		old := r.set.replaced(&newer[i])
		isProvisional := old != nil && old.Node == r.config.Node && old.Time >= r.started && old.Version <= r.provisional.newest
		if isProvisional && newer[i].Time <= old.Time && newer[i].Terms != old.Terms {
			overruled = append(overruled, *old)
		}
	}
	if len(overruled) > 0 {
		names, keys := summarize(overruled)
		r.config.Logger.Warn("edits that this node accepted while it was isolated are dropped, since the cluster had edited the same entries: "+
			"repeat them", "limits", names, "keys", keys)
	}
}

// undoProvisional reverses the provisional edits of limits that merged entries depend on, in the whole cluster.
func (r *Registry) undoProvisional(merged []Entry) {
	if undone := r.merge(message{Edits: r.takeUndo(merged)}); len(undone) > 0 {
		r.config.Tell(r.Set().messages(slices.Values(undone)))
	}
}

// takeUndo returns the entries for undoProvisional, each once.
func (r *Registry) takeUndo(merged []Entry) (entries []Entry) {
	r.mu.Lock()
	defer r.mu.Unlock()
	p := &r.provisional
	if len(p.undo) == 0 || len(merged) == 0 {
		return nil
	}
	if p.met.IsZero() {
		p.met = time.Now()
	}
	if time.Since(p.met) > catchingUp { // or each later edit would cost a look at all overrides of its limit
		p.undo = nil
	}
	hasKeys := map[string]bool{}
	for i := range merged {
		hasKeys[merged[i].Limit] = hasKeys[merged[i].Limit] || merged[i].Key != "" && !merged[i].Deleted
	}
	for name, undo := range p.undo {
		l := r.set.limits[name]
		if !hasKeys[name] || l.entry.Version+1 != undo[0].Version {
			continue
		}
		if l.isRemoved() || l.strands(&undo[0].Terms, &l.entry.Terms, nil, l.entry.Origin) != nil {
			r.config.Logger.Warn("an edit that this node accepted while it was isolated is undone, since keys of the cluster depend on "+
				"what it removed: repeat it", "limit", name)
			entries = append(entries, undo...)
			delete(p.undo, name)
		}
	}
	return entries
}
