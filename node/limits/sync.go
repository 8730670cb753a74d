package limits

import (
	"bytes"
	"cmp"
	"encoding/json"
	"fmt"
	"iter"
	"maps"
	"slices"
	"time"

	"github.com/cespare/xxhash/v2"

	"github.com/tokenring/tokenring/internal/protocol"
)

// maxMessageBytes is about the size of a message. Other nodes accept 20 MB, which is enough even if all keys
// have to be escaped. Messages are not smaller, since each one makes the receiver copy the limits that it
// changes.
const maxMessageBytes = 3 << 20

// maxPeerFileEdits is how many edits of one limit from other nodes' files are remembered until this node's file
// changes too.
const maxPeerFileEdits = 8

// A message brings edits to other nodes, in JSON. Older releases skip its other members, also in a journal after a rollback.
type message struct {
	Edits     []Entry `json:"edits"`
	Layers    []Entry `json:"layers,omitempty"` // encode moves them here
	Baselines []Entry `json:"offers,omitempty"` // see Set.offers
	Hidden    []Entry `json:"hidden,omitempty"` // see hidden.go
}

// encode returns a message with edits of this set.
func (s *Set) encode(m message) []byte {
	m.Hidden = s.hiddenBy(m.Edits)
	m.Edits = slices.DeleteFunc(m.Edits, func(e Entry) bool {
		if e.layer() != "" {
			m.Layers = append(m.Layers, e)
		}
		return e.layer() != ""
	})
	for i := range m.Edits {
		m.Edits[i].addFallback()
	}
	data, _ := json.Marshal(m) // cannot fail for this type
	return data
}

// size returns about how many bytes an entry takes in a message.
func (e *Entry) size() int {
	x := e.Extras.Terms()
	return len(e.Key) + len(e.Earlier) + len(e.Displaced) + 2*len(x.Plans) + 2*len(x.Boosts) + 150
}

func (s *Set) messages(entries iter.Seq[Entry]) [][]byte {
	var all [][]byte
	var m message
	size := 0
	write := func() {
		all = append(all, s.encode(m))
		m.Edits, size = nil, 0
	}
	for e := range entries {
		m.Edits = append(m.Edits, e)
		size += e.size()
		if size > maxMessageBytes {
			write()
		}
	}
	if len(m.Edits) > 0 {
		write()
	}
	return all
}

// Messages returns all edits that this node knows and all members understand, to be sent to another node.
func (r *Registry) Messages() [][]byte {
	set := r.Set()
	return set.messages(r.sendable(set.edits()))
}

// Digest returns a number that is the same on two nodes if they know the same edits, and hardly ever
// otherwise.
func (r *Registry) Digest() uint64 {
	digest, layered := uint64(0), r.sharesLayers()
	for _, l := range r.Set().limits {
		digest ^= l.digest
		if layered && l.layers != nil {
			digest ^= l.layers.digest
		}
	}
	return digest
}

// sharesLayers reports whether all members know layers. Otherwise deleted ones must not count as a difference.
func (r *Registry) sharesLayers() bool { return len(r.config.Older(protocol.Layers)) == 0 }

// EditsOf returns a message with the edits of a limit, and those of one of its keys if the ID has one.
func (r *Registry) EditsOf(id ID) []byte {
	set := r.Set()
	all := []*Entry{set.lastWritten(ID{Limit: id.Limit})}
	if id.Key != "" {
		all = append(all, set.lastWritten(id))
		for _, kind := range layerKinds {
			all = append(all, set.limits[id.Limit].layerEntry(kind, id.Key))
		}
	}
	m := message{Edits: []Entry{}}
	for _, e := range all {
		if e != nil && e.Version > 0 {
			m.Edits = append(m.Edits, *e)
		}
	}
	return set.encode(m)
}

// Merge adopts those edits from another node that are newer than the ones here, and reports whether there
// were any. If one edit in the message is invalid, nothing changes.
func (r *Registry) Merge(data []byte) (news bool, err error) {
	m, err := r.readMessage(data)
	if err != nil {
		return false, fmt.Errorf("read edits of limits: %w", err)
	}
	newer := r.merge(m)
	r.undoOwnRemovals(newer)
	r.undoProvisional(newer)
	r.recheckFile(m.Baselines)
	return len(newer) > 0, nil
}

// merge adopts and returns the edits of a message that are newer than the ones here.
func (r *Registry) merge(m message) []Entry {
	r.mu.Lock()
	defer r.mu.Unlock()
	all := r.set.withStoredKeys(m.Edits)
	newer := all[:0]
	for i := range all {
		if r.set.isNewer(&all[i]) {
			newer = append(newer, all[i])
		}
	}
	if len(newer) == 0 {
		return nil
	}
	for i := range newer {
		e := &newer[i]
		if e.layer() != "" {
			continue
		}
		// If default is removed from a file, the edit has the built-in limit, and its origin is FromNobody.
		if e.Origin != FromCommand {
			peerEdits := append(r.peerFileEdits[e.ID], e.Terms)
			r.peerFileEdits[e.ID] = peerEdits[max(0, len(peerEdits)-maxPeerFileEdits):]
		}
		if err := r.config.Keep(e.ruleFor(e, e.catalog(), r.config.OnFailure)); err != nil && !e.Deleted {
			r.config.Logger.Warn("this node cannot apply a limit as other nodes do, so its callers may get different answers: "+
				"give it the same settings as the others", "limit", e.Limit, "error", err)
		}
	}
	r.warnOfFile(newer)
	r.warnOfOverruled(newer)
	r.set = r.set.withHidden(m.Hidden)
	r.install(newer)
	return newer
}

// isNewer reports whether an edit of another node is news.
func (s *Set) isNewer(e *Entry) bool {
	if old := s.competitor(e); old != nil {
		return e.replaces(old) && !e.isEarlySuccessor(old, s.Now())
	}
	return e.Extras.keptUntil() > s.Now().UnixNano() // otherwise this node has forgotten it already
}

// readMessage reads a message up to the first invalid edit, and leaves the layers among the edits. Anyone who reaches the gossip
// port can send messages. One with six million empty edits would take gigabytes.
func (r *Registry) readMessage(data []byte) (m message, err error) {
	var skipped []Entry
	ofLaterKind, d := unknownKindDetector(), json.NewDecoder(bytes.NewReader(data))
	seen := map[*[]Entry]map[entryKey]bool{&m.Edits: {}, &m.Baselines: {}, &m.Hidden: {}}
	err = readEach(d, '{', '}', func() error {
		name, err := d.Token()
		list := map[json.Token]*[]Entry{"edits": &m.Edits, "layers": &m.Edits, "offers": &m.Baselines, "hidden": &m.Hidden}[name]
		if err != nil || list == nil {
			var other json.RawMessage // a field that only newer releases know
			return cmp.Or(err, d.Decode(&other))
		}
		return readEach(d, '[', ']', func() error {
			var e Entry
			begin := d.InputOffset()
			err := d.Decode(&e)
			e.dropFallback()
			if err := cmp.Or(err, e.validate()); err != nil {
				return err
			}
			if seen[list][e.entryKey()] {
				return fmt.Errorf("two edits of limit %q for one key", e.Limit)
			}
			seen[list][e.entryKey()] = true
			if ofLaterKind(&e, data[begin:d.InputOffset()]) {
				skipped = append(skipped, e)
			} else {
				if len(*list) == cap(*list) {
					*list = append(make([]Entry, 0, 2*len(*list)), *list...) // append alone would leave more garbage
				}
				*list = append(*list, e)
			}
			return nil
		})
	})
	if len(skipped) > 0 {
		names, overrides := summarize(skipped)
		r.config.Logger.Warn("ignored edits of a later release, whose kind of limit this node does not know: "+
			"upgrade it, or set these limits again", "limits", names, "overrides", overrides)
	}
	return m, err
}

// readEach reads a JSON object or list. It calls item for each element, and item has to read the element.
func readEach(d *json.Decoder, first, last json.Delim, item func() error) error {
	if t, err := d.Token(); err != nil || t != first {
		return cmp.Or(err, fmt.Errorf("expected %v, not %v", first, t))
	}
	for d.More() {
		if err := item(); err != nil {
			return err
		}
	}
	if t, err := d.Token(); err != nil || t != last {
		return cmp.Or(err, fmt.Errorf("expected %v, not %v", last, t))
	}
	return nil
}

// Edits are divided into shards by their hash. A node that catches up sends a digest of each shard, and gets only the
// shards that differ, a page at a time.
const shards = 256

// hashedEdits returns what edits does, each entry after its hash. It can leave out the layers.
func (s *Set) hashedEdits(layered bool) iter.Seq2[uint64, *Entry] {
	return func(yield func(uint64, *Entry) bool) {
		for _, l := range s.limits {
			if l.entry.Version > 0 && !yield(l.entry.hash(), &l.entry) {
				return
			}
			for _, o := range l.overrides.all {
				if o.entry.Version > 0 && !yield(o.hash, &o.entry) {
					return
				}
			}
			for y := range l.layers.all {
				if layered && !yield(y.hash, &y.entry) {
					return
				}
			}
		}
	}
}

func shardOf(hash uint64) int { return int(hash >> 32 % shards) }

func (s *Set) shardDigests(layered bool) []uint64 {
	digests := make([]uint64, shards)
	for hash := range s.hashedEdits(layered) {
		digests[shardOf(hash)] ^= hash
	}
	return digests
}

// ShardDigests returns a digest of each shard of the edits, for Page at another node.
func (r *Registry) ShardDigests() []uint64 { return r.Set().shardDigests(r.sharesLayers()) }

// Page returns a message with the edits of the shards that differ from another node's digests, or nil if there are
// none. It begins at the shard from, and takes whole shards up to the size of a message. next is where the following
// page begins, or 0 after the last one.
func (r *Registry) Page(theirs []uint64, from int) (page []byte, next int) {
	set, layered := r.Set(), r.sharesLayers()
	ours := set.shardDigests(layered)
	var differing [shards][]*Entry
	for hash, e := range set.hashedEdits(layered) {
		shard := shardOf(hash)
		differs := len(theirs) != shards || theirs[shard] != ours[shard]
		if shard >= from && differs {
			differing[shard] = append(differing[shard], e)
		}
	}
	var edits []Entry
	size := 0
	for shard, entries := range differing {
		if size > maxMessageBytes && len(entries) > 0 {
			next = shard
			break
		}
		for _, e := range entries {
			edits = append(edits, *e)
			size += e.size()
		}
	}
	edits = slices.Collect(r.sendable(slices.Values(edits)))
	if len(edits) == 0 {
		return nil, next
	}
	return set.encode(message{Edits: edits, Baselines: set.baselines()}), next
}

// A limit that denies or allows everything has no buckets, but charges, refunds and releases must still reach those that it had.
// So its last entry with buckets accompanies its edit in messages and journals, for nodes that start or join meanwhile.
//
// That entry cannot be a field of the edit: older releases take an edit with an unknown field and no amount for a later kind of
// limit, and skip it.

// Hidden returns the last rule with buckets of a limit that an edit has closed or made unlimited, or nil.
func (s *Set) Hidden(name string) *Rule {
	e := s.hiddenEntry(name)
	if e == nil {
		return nil
	}
	return e.ruleFor(e, e.catalog(), s.onFailure)
}

func (s *Set) hiddenEntry(name string) *Entry {
	if e := s.stored(ID{Limit: name}); e == nil || !e.hasNoBuckets() {
		return nil
	}
	if e := s.limits[name].lastWithBuckets; e != nil && !e.Deleted {
		return e
	}
	return nil
}

// hasNoBuckets reports whether a limit with these terms denies or allows everything.
func (t *Terms) hasNoBuckets() bool { return !t.Deleted && t.kindOf() == "" }

// trackLastWithBuckets keeps the newest entry of the limit itself that has buckets, or is a deletion.
func (l *limit) trackLastWithBuckets(e *Entry) {
	if e.Key == "" && !e.hasNoBuckets() && (l.lastWithBuckets == nil || e.replaces(l.lastWithBuckets)) {
		l.lastWithBuckets = new(*e)
	}
}

// withHidden returns the set with the hidden entries of a message.
func (s *Set) withHidden(entries []Entry) *Set {
	if len(entries) == 0 {
		return s
	}
	next := *s
	next.limits = maps.Clone(s.limits)
	for i := range entries {
		l := next.limits[entries[i].Limit].clone()
		l.clock = s.clock
		l.trackLastWithBuckets(&entries[i])
		next.limits[entries[i].Limit] = l
	}
	return &next
}

// hiddenBy returns the entries that accompany edits.
func (s *Set) hiddenBy(edits []Entry) (all []Entry) {
	for i := range edits {
		if edits[i].Key != "" {
			continue
		}
		if e := s.hiddenEntry(edits[i].Limit); e != nil {
			all = append(all, Entry{ID: e.ID, Terms: e.Terms, Time: e.Time, Version: max(e.Version, 1)}) // an edit has to have one
		}
	}
	return all
}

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
	created    map[string]bool
	firstMerge time.Time // when the first edits of other nodes arrived afterwards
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
func (r *Registry) refuseProvisionalPeriods(proposed []Entry) error {
	if !r.Isolated() {
		return nil
	}
	after := r.set.With(proposed)
	for i := range proposed {
		e := &proposed[i]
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

// recordUndo prepares to undo provisional edits, before they are adopted. The caller holds the lock.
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

// warnOfOverruled logs the provisional edits that earlier ones of the cluster are about to replace. The caller holds the lock.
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
	if p.firstMerge.IsZero() {
		p.firstMerge = time.Now()
	}
	if time.Since(p.firstMerge) > catchUpWindow { // or each later edit would cost a look at all overrides of its limit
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
			r.config.Logger.Warn("an edit that this node accepted while it was isolated is undone, since keys of the cluster depend on "+
				"what it removed: repeat it", "limit", name)
			entries = append(entries, undo...)
			delete(p.undo, name)
		}
	}
	return entries
}
