package limits

import (
	"errors"
	"fmt"
	"maps"
	"slices"
	"strings"

	"github.com/tokenring/tokenring/bucket"
	"github.com/tokenring/tokenring/node/protocol"
)

// This file protects billed usage (what keys have used of a quota with keep_usage) from edits (invariant I18), in two steps:
//
//   - A command or a limits file that conflicts with billed usage is refused, and changes nothing.
//   - A conflicting definition can still arrive, from a node that did not know of the usage. It is stored and replicated
//     like any other, but the limit is pinned: it keeps the definition under which the usage was billed.
//
// A pin is not an edit. So it cannot race with a command that discards the usage, and older releases see nothing of it.

// BilledUsage knows which limits have billed usage: quota usage that keep_usage retains for invoices. The registry holds
// its lock while it calls any method other than Refresh and Publish.
type BilledUsage interface {
	// Billed returns, for each limit with billed usage, the definition under which that was counted. The map is never modified.
	Billed() map[string]Terms
	// Refresh waits until Billed also reflects the usage that other nodes have just counted.
	Refresh()
	// Resume is called at startup with the limits of the node's previous run, under which the buckets on disk were counted.
	Resume(*Set)
	// Discard stops protecting the usage that the new definition next would lose, and reports whether there was any.
	Discard(next *Entry, by string) bool
	// Publish saves what Discard has done, and sends it to the other nodes.
	Publish() error
}

// usagePolicy says whether an edit that would lose billed usage is refused (protects), or discards that usage on purpose.
type usagePolicy struct {
	protects    bool
	onDiscard   func(limit string) // if set, such an edit proceeds, and this is called with each limit that loses usage
	assumesUsed bool               // treat each quota with keep_usage as having usage, without a lookup: see withCurrentUsage
}

func (p usagePolicy) isGuarded() bool { return p.protects || p.onDiscard != nil }

// Protecting returns a view of the registry whose commands fail with a [BilledUsageError] instead of losing billed
// usage, even without RegistryConfig.ProtectUsage.
func (r *Registry) Protecting() *Registry {
	view := *r
	view.usage = usagePolicy{protects: true}
	return &view
}

// Discarding returns a view of the registry whose commands proceed even if they lose billed usage. Usage reports list the
// loss as a gap that an operator has accepted. observe is called for each limit that loses usage, under the registry's lock.
func (r *Registry) Discarding(observe func(limit string)) *Registry {
	view := *r
	view.usage = usagePolicy{onDiscard: observe}
	return &view
}

// withCurrentUsage runs an edit, at first assuming that every quota with keep_usage has usage. If the edit is refused for
// that reason, it fetches the real usage from the cluster and runs the edit again. The caller must not hold the lock.
func (r *Registry) withCurrentUsage(edit func(*Registry) error) error {
	if r.config.Usage == nil || !r.usage.isGuarded() {
		return edit(r)
	}
	cautious := *r
	cautious.usage.assumesUsed = true
	err := edit(&cautious)
	if _, depends := errors.AsType[*BilledUsageError](err); !depends {
		return err
	}
	r.config.Usage.Refresh()
	return edit(r)
}

// checkBilledUsage returns an error if an edit would lose billed usage that is protected. The caller holds the lock.
func (r *Registry) checkBilledUsage(proposed []Entry, origin string) error {
	var all []*BilledUsageError
	for i := range proposed {
		e := &proposed[i]
		if e.Key != "" {
			continue
		}
		for _, billed := range r.protectedTerms(e.Limit) {
			if err := billingConflict(&billed, e); err != nil {
				all = append(all, err)
			}
		}
	}
	return joinRefusals(all, origin == FromFile)
}

// joinRefusals returns one error for all refused limits, or nil if there is none.
func joinRefusals(all []*BilledUsageError, inFile bool) error {
	if len(all) == 0 {
		return nil
	}
	first := *all[0]
	first.inFile, first.others = inFile, all[1:]
	return &first
}

// refusal returns an error that lists the limits whose newest definition is refused because it would lose billed usage,
// or nil. It considers only the names for which includes returns true.
func (s *Set) refusal(includes func(name string) bool) error {
	var all []*BilledUsageError
	for _, name := range s.names {
		if l := s.limits[name]; l.refused != nil && includes(name) {
			all = append(all, l.refused.err)
		}
	}
	return joinRefusals(all, true)
}

// protectedTerms returns the definitions of a limit under which it has, or is assumed to have, protected billed usage.
// An edit is compared with them to see whether it would lose that usage. The caller holds the lock.
func (r *Registry) protectedTerms(name string) (all []Terms) {
	if current := r.set.definition(name); r.usage.assumesUsed && current != nil && current.keepsUsage() {
		all = append(all, *current)
	}
	if r.usage.protects && r.config.Usage != nil {
		if billed, ok := r.config.Usage.Billed()[name]; ok {
			all = append(all, billed)
		}
	}
	return all
}

// A usageEraser is a BilledUsage that also erases what it discards.
type usageEraser interface {
	// PrepareEdit returns a step that must precede an edit, or nil. erases says that the step erases usage.
	PrepareEdit(next *Entry, discards bool) (step func() error, erases bool)
}

// eraseUsage erases the usage that the edits discard. The caller holds the lock, which is released while other nodes or Redis are called.
func (r *Registry) eraseUsage(edits []Entry) error {
	eraser, ok := r.config.Usage.(usageEraser)
	if !ok {
		return nil
	}
	var steps []func() error
	for _, e := range withoutOverrides(edits) {
		step, erases := eraser.PrepareEdit(&e, r.usage.onDiscard != nil)
		if erases {
			if err := r.checkErasable(e.Limit); err != nil {
				return err
			}
		}
		if step != nil {
			steps = append(steps, step)
		}
	}
	if steps == nil {
		return nil
	}
	r.mu.Unlock()
	defer r.mu.Lock()
	for _, step := range steps {
		if err := step(); err != nil {
			return err
		}
	}
	return nil
}

// An erasureError is an OlderNodesError for --discard-usage.
type erasureError struct{ *OlderNodesError }

func (e erasureError) Unwrap() error { return e.OlderNodesError }

func (e erasureError) Error() string {
	return fmt.Sprintf("older nodes would bill the discarded usage of limit %q again: upgrade %s first", e.Limit, strings.Join(e.Nodes, ", "))
}

func (r *Registry) checkErasable(name string) error {
	if r.Isolated() {
		return fmt.Errorf("the usage of limit %q cannot be erased, since this node has not reached its cluster: use another node", name)
	}
	if older := r.config.Older(protocol.ProductChanges); len(older) > 0 && !r.config.InRedis {
		return erasureError{&OlderNodesError{name, older}}
	}
	return nil
}

// discardUsage stops protecting the billed usage that the edits would lose. It does nothing unless r comes from
// Discarding. The caller holds the lock.
func (r *Registry) discardUsage(edits []Entry, by string) {
	if r.usage.onDiscard == nil || r.config.Usage == nil {
		return
	}
	for i := range edits {
		if e := &edits[i]; e.Key == "" && r.config.Usage.Discard(e, by) {
			r.usage.onDiscard(e.Limit)
		}
	}
}

// publishDiscards tells the other nodes which billed usage a command has discarded. It runs before the command's edits
// are sent. Otherwise those nodes would still protect the usage, and keep the limits' old definitions in force.
func (r *Registry) publishDiscards() {
	if r.usage.onDiscard == nil || r.config.Usage == nil {
		return
	}
	if err := r.config.Usage.Publish(); err != nil {
		r.config.Logger.Warn("the discarding of billed usage is not saved yet, so a restart may protect that usage again", "error", err)
	}
}

// FollowUsage pins the limits that have billed usage, if RegistryConfig.ProtectUsage is set: a new definition that would
// lose the usage does not take effect. Call it after Restore, and whenever the result of BilledUsage.Billed has changed.
func (r *Registry) FollowUsage() {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.followsUsage = r.config.ProtectUsage && r.config.Usage != nil
	if !maps.Equal(r.pins(), r.set.pins) {
		r.publish(r.set.with(nil, r.pins()))
	}
}

// pins returns, by limit name, the definition that stays in force if a newer one would lose billed usage. It returns nil
// if usage is not protected. The caller holds the lock.
func (r *Registry) pins() map[string]Terms {
	if !r.followsUsage {
		return nil
	}
	return r.config.Usage.Billed()
}

// Refusal returns a [BilledUsageError] if this node has refused its limits file, or the newest definition of a limit,
// because it would lose billed usage. Otherwise it returns nil.
func (r *Registry) Refusal() error {
	r.mu.Lock()
	defer r.mu.Unlock()
	if r.fileRefusal != nil {
		return r.fileRefusal
	}
	return r.set.refusal(func(string) bool { return true })
}

// FallBack switches to another node's limits file if this node's own would lose billed usage. fetch must return a file
// for which check returns nil. Call FallBack after FollowUsage, and before the node starts.
func (r *Registry) FallBack(fetch func(check func(*Set) error) (*Set, error)) {
	r.mu.Lock()
	set, own := r.set, r.file
	r.mu.Unlock()
	followsFiles := func(name string) bool { return set.limits[name].entry.Origin != FromCommand }
	check := func(file *Set) error { return file.with(nil, set.pins).refusal(followsFiles) }
	refusal := check(own)
	if refusal == nil {
		return
	}
	file, err := fetch(check)
	if err != nil {
		return // keep this node's file; the limits that would lose usage keep their old definitions anyway
	}
	r.mu.Lock()
	defer r.mu.Unlock()
	r.refuseFile(refusal, file)
	if err := r.saveFile(); err != nil {
		r.onError(err)
	}
}

// checkChangedFile returns an error if the changes of the limits file since the last run would lose billed usage. It
// judges them as a reload would. saved has the entries of that run's file. The caller holds the lock.
func (r *Registry) checkChangedFile(saved, edits []Entry) error {
	if r.config.Usage == nil || len(saved) == 0 {
		return nil
	}
	old := fileOf(withoutOverrides(saved), r.config.OnFailure)
	lastRun := NewRegistry(RegistryConfig{Read: old, OnFailure: r.config.OnFailure})
	lastRun.set = old.With(withoutOverrides(edits))
	r.config.Usage.Resume(lastRun.set)

	var definitions []Entry
	for name := range r.file.Names() {
		definitions = append(definitions, r.file.limits[name].entry)
	}
	lastRun.file = newSet(definitions, r.config.OnFailure)
	changes, _ := lastRun.fileEdits(old, differences(old, lastRun.file, lastRun.set))
	return r.checkBilledUsage(changes, FromFile)
}

func withoutOverrides(entries []Entry) (limits []Entry) {
	for i := range entries {
		if entries[i].Key == "" {
			limits = append(limits, entries[i])
		}
	}
	return limits
}

// refuseFile continues as if the node had started with lastGood instead of its own file. The caller holds the lock.
func (r *Registry) refuseFile(reason error, lastGood *Set) {
	r.config.Logger.Error("starting with the last good limits, since the limits file is refused: correct the file", "error", reason)
	lastGood.saved = true
	r.file, r.fileRefusal = lastGood, reason
	var hidden []Entry
	for _, l := range r.set.limits {
		if e := l.lastWithBuckets; e != nil && e.Version > 0 {
			hidden = append(hidden, *e)
		}
	}
	set := lastGood.withHidden(hidden).with(slices.Collect(r.set.edits()), r.pins())
	set.inRedis = r.config.InRedis
	r.publish(set)
}

// logRefusals logs each limit whose definition is refused in the set next because it would lose billed usage, unless the
// current set refuses it too. The caller holds the lock.
func (r *Registry) logRefusals(next *Set) {
	for name := range next.pins {
		was, is := r.set.limits[name], next.limits[name]
		isKnown := was != nil && was.refused != nil
		if is != nil && is.refused != nil && !isKnown {
			r.config.Logger.Error("the definition of a limit is refused, so it keeps the one under which its usage was billed: "+
				"correct the limits file, or run tokenring limits apply", "limit", name, "error", is.refused.err)
		}
	}
}

// A refusedEntry is a definition of a limit that is stored and replicated, but not enforced, since it would lose billed usage.
type refusedEntry struct {
	entry Entry // zero if the limit was never defined
	err   *BilledUsageError
}

// written returns the newest definition of the limit, even if that is not enforced because it would lose billed usage.
func (l *limit) written() *Entry {
	if l.refused != nil {
		return &l.refused.entry
	}
	return &l.entry
}

// pin chooses the definition that the limit enforces. That is the newest one, unless it would lose billed usage. Then it
// is the argument billed: the definition under which the usage was counted, or zero if there is no usage. If the result
// is true, the enforced definition has changed, and the caller must call build.
func (l *limit) pin(name string, billed Terms) (changed bool) {
	before, written := l.entry, *l.written()
	l.entry, l.refused = written, nil
	defined := written
	if written.Limit == "" {
		defined = Entry{ID: ID{Limit: name}, Terms: Terms{Deleted: true}, Origin: FromFile}
	}
	isValid := billed.keepsUsage() && (&Entry{ID: defined.ID, Terms: billed, Version: 1}).validate() == nil
	if err := billingConflict(&billed, &defined); isValid && err != nil {
		err.inFile = true
		l.refused = &refusedEntry{written, err}
		l.entry = defined
		l.entry.Terms = billed // keeps the refused entry's version, so that buckets do not take the refused terms for newer ones
	}
	return l.entry != before
}

// isRefused reports whether an ID names a limit whose newest definition is not enforced, since it would lose billed usage.
func (s *Set) isRefused(id ID) bool {
	l := s.limits[id.Limit]
	return id.Key == "" && l != nil && l.refused != nil
}

// IsProtected reports whether the named limit has billed usage that RegistryConfig.ProtectUsage protects.
func (s *Set) IsProtected(name string) bool {
	_, isPinned := s.pins[name]
	return isPinned
}

// Protect replaces the limit parameters in the request t with this set's, if they would erase protected billed usage
// from the bucket. Such a request comes from a node with other limits, or was queued before this node knew of the usage.
// Protect reports whether it has changed t.
func (s *Set) Protect(t *bucket.Take) bool {
	if len(s.pins) == 0 {
		return false
	}
	if !s.IsProtected(t.Name) {
		return false
	}
	rule := s.Resolve(t.Name, "")
	if rule == nil || t.Limit.Preserves(rule.Limit) {
		return false
	}
	if ofKey := s.Resolve(t.Name, t.Key); ofKey.Limit.Preserves(rule.Limit) {
		rule = ofKey
	}
	chosen, choice := rule.Choose(t.Plan, int(t.AnchorDay))
	chosen.Apply(t, choice)
	return true
}
