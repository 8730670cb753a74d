package limits

import (
	"fmt"
	"slices"
	"time"

	"github.com/cespare/xxhash/v2"
)

// The rest of this file handles the edits of an isolated node, one that has not reached any other node since it
// started. It cannot know whether it is the first node of a new cluster, or has restarted and cannot reach a cluster
// that has edits. Refusing edits would block the first case, and ordinary edits would overwrite unseen ones in the
// second. So its edits are provisional: they apply at once, and stay unless they would destroy something that the
// cluster has:
//
//   - Their versions are just above those that the node knows, so any unseen edit of the same entry wins.
//   - An edit of a limit is undone if unseen overrides, bans or grants depend on what it has removed.
//   - A command cannot change the period of a quota that the cluster may have too, since the usage that this resets
//     could not be restored.

// provisional tracks the edits that a node has made before it first reached its cluster, so that they can be undone.
type provisional struct {
	newest uint64 // version of the latest edit made before reaching the cluster; 0 if there is none
	// undo has, by limit name, the entries that revert the edits made before reaching the cluster. The first entry of
	// each list is for the limit itself, and the others are for its keys.
	undo map[string][]Entry
	// created has the names of the limits that this node created before it reached the cluster.
	created    map[string]bool
	firstMerge time.Time // when edits from another node first arrived while undo had entries
}

// Isolated reports whether this node has yet to reach its cluster. Until then, its edits lose to those that the cluster
// already has. See RegistryConfig.Isolated.
func (r *Registry) Isolated() bool { return r.config.Isolated != nil && r.config.Isolated() }

// provisionalVersion returns the version for an edit on a node that has yet to reach its cluster. It is low enough to
// lose to the cluster's edits. now is the Unix time in microseconds. The caller holds the lock.
func (r *Registry) provisionalVersion(now int64) uint64 {
	// The cluster may have kept edits from a node that was isolated earlier, and those must win over this one too. So the
	// base version (floor) decreases as time passes, by enough for about a thousand edits per second. Ordinary versions
	// are timestamps, and floor is below any since 1988.
	floor := uint64(maxVersion/2-now) / 8
	// Adding at least 2 leaves a free version for the entry that may revert the previous edit. The hash gives
	// concurrent edits on different nodes different versions.
	return max(r.version, floor) + 2 + uint64(uint8(xxhash.Sum64String(r.config.Node)))
}

// refuseProvisionalPeriods returns an error if the node has yet to reach its cluster, and the edits change the period
// of a quota that it has not created itself. That could erase usage that the cluster has recorded. The caller holds the
// lock.
func (r *Registry) refuseProvisionalPeriods(proposed []Entry) error {
	if !r.Isolated() {
		return nil
	}
	after := r.set.with(proposed, nil)
	for i := range proposed {
		e := &proposed[i]
		was, is := r.set.Resolve(e.Limit, e.Key), after.Resolve(e.Limit, e.Key)
		if was == nil || is == nil || r.provisional.created[e.Limit] {
			continue
		}
		if was.Limit.IsQuota() && is.Limit.IsQuota() && was.Limit.Kind() != is.Limit.Kind() {
			return fmt.Errorf("quota: this node has not joined its cluster yet, and a change of the period could erase the cluster's usage of %q: "+
				"keep the period until the node has joined, or use another node", e.Limit)
		}
	}
	return nil
}

// recordUndo stores the entries that would revert the edits of a node that has yet to reach its cluster. Call it before
// the edits are installed. The caller holds the lock.
func (r *Registry) recordUndo(proposed []Entry) {
	p := &r.provisional
	if p.undo == nil {
		p.undo, p.created = map[string][]Entry{}, map[string]bool{}
	}
	reverse := func(e, old *Entry) Entry {
		undo := *old
		undo.Version = e.Version + 1
		undo.Node = r.config.Node
		undo.Time = e.Time
		return undo
	}
	edited := map[string]bool{}
	for i := range proposed {
		e := &proposed[i]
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
	for i := range proposed {
		if e := &proposed[i]; e.Key != "" && edited[e.Limit] {
			if old := r.set.competitor(e); old != nil {
				p.undo[e.Limit] = append(p.undo[e.Limit], reverse(e, old))
			}
		}
	}
}

// warnOfOverruled logs the edits that this node made before it reached its cluster, and that are about to be replaced
// by earlier edits from the cluster. The caller holds the lock.
func (r *Registry) warnOfOverruled(newer []Entry) {
	if r.provisional.newest == 0 {
		return
	}
	var overruled []Entry
	for i := range newer {
		old := r.set.competitor(&newer[i])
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

// undoProvisional reverts the edits of limits that this node made before it reached its cluster, if the entries just
// merged from the cluster depend on what they removed. It sends the reverting edits to all nodes.
func (r *Registry) undoProvisional(merged []Entry) {
	if undone := r.merge(message{Edits: r.takeUndo(merged)}); len(undone) > 0 {
		r.config.Tell(r.Set().messages(slices.Values(undone)))
	}
}

// takeUndo returns the entries that revert edits made before this node reached its cluster, if the merged entries
// conflict with those edits. It removes them from r.provisional, so that each is applied only once.
func (r *Registry) takeUndo(merged []Entry) (entries []Entry) {
	r.mu.Lock()
	defer r.mu.Unlock()
	p := &r.provisional
	if len(p.undo) == 0 || len(merged) == 0 {
		return nil
	}
	if p.firstMerge.IsZero() {
		p.firstMerge = time.Now()
	}
	if time.Since(p.firstMerge) > catchUpWindow { // stop checking, or each later merge would scan all overrides of these limits
		p.undo = nil
	}
	hasKeys := map[string]bool{}
	for i := range merged {
		if e := &merged[i]; e.Key != "" && !e.Deleted {
			hasKeys[e.Limit] = true
		}
	}
	for name, undo := range p.undo {
		l := r.set.limits[name]
		if !hasKeys[name] || l.entry.Version+1 != undo[0].Version {
			continue
		}
		if l.isRemoved() || l.checkDependents(&undo[0].Terms, &l.entry.Terms, nil, l.entry.Origin) != nil {
			r.config.Logger.Warn("an edit that this node accepted while it was isolated is undone, "+
				"since overrides in the cluster depend on what it removed: repeat the edit if it is still needed", "limit", name)
			entries = append(entries, undo...)
			delete(p.undo, name)
		}
	}
	return entries
}
