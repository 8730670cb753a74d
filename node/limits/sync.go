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

// maxMessageBytes is the approximate size at which edits are split into another message. Other nodes accept 20 MB,
// which is enough even if all keys need escaping. Messages are this large because each one makes the receiver copy the
// limits that it changes.
const maxMessageBytes = 3 << 20

// maxPeerFileEdits is how many edits from other nodes' limits files are remembered for each ID, until this node's own
// file has the same change.
const maxPeerFileEdits = 8

// A message carries edits to other nodes or into a journal, as JSON. Older releases read only Edits and skip the other
// fields, also in a journal after a downgrade.
type message struct {
	Edits     []Entry `json:"edits"`
	Layers    []Entry `json:"layers,omitempty"` // bans, grants and temporary overrides, which encode moves out of Edits
	Baselines []Entry `json:"offers,omitempty"` // limits from the sender's file, against which the receiver checks its own
	Hidden    []Entry `json:"hidden,omitempty"` // earlier definitions of limits that now deny or allow everything
}

// encode returns the JSON of a message whose edits come from this set, in the form that older releases can read safely.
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

// messages encodes entries as messages of about maxMessageBytes each.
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

// Digest returns a hash of all edits that this node has. Two nodes compare digests to find out whether they need to
// synchronize.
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

// sharesLayers reports whether all members support bans, grants and separately stored temporary overrides. If not,
// these are left out of Registry.Digest, since their tombstones would make the digests of older nodes differ
// permanently.
func (r *Registry) sharesLayers() bool { return len(r.config.Older(protocol.Layers)) == 0 }

// EditsOf returns a message with the current edit of a limit. If the ID has a key, the message also has that key's
// override, ban, grant and temporary overrides.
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

// Merge applies the edits in a message from another node that are newer than this node's, and reports whether there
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

// merge applies and returns the edits of a message that are newer than this node's.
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
		// Remember edits that come from other nodes' limits files, so that a reload here does not repeat them. That
		// includes the origin FromNobody, which results when a file drops the limit named default.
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

// isNewer reports whether an edit from another node should replace what the set has for it.
func (s *Set) isNewer(e *Entry) bool {
	if old := s.competitor(e); old != nil {
		return e.replaces(old) && !e.isEarlySuccessor(old, s.Now())
	}
	return e.Extras.keptUntil() > s.Now().UnixNano() // do not bring back a ban or grant that is old enough to be discarded
}

// readMessage decodes and validates a message, and returns its bans, grants and temporary overrides in m.Edits too. It
// streams the entries and stops at the first invalid one: anyone who reaches the gossip port can send messages, and
// decoding six million empty edits at once would take gigabytes.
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
					// Double the capacity. The smaller growth steps of append would allocate more in total.
					*list = append(make([]Entry, 0, 2*len(*list)), *list...)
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

// readEach reads a JSON object or array between the delimiters first and last. It calls item once per element, and item
// must consume that element from d.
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

// shards is the number of groups into which edits are divided by their hash. A node that catches up sends a digest of
// each shard, and receives only the shards that differ, one page at a time.
const shards = 256

// hashedEdits yields all replicated entries with their hashes. It includes bans, grants and temporary overrides only if
// layered is set.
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

// ShardDigests returns a digest of each shard of the edits. A node that catches up sends them to another node, which
// passes them to Page.
func (r *Registry) ShardDigests() []uint64 { return r.Set().shardDigests(r.sharesLayers()) }

// Page returns a message with the edits of the shards whose digests differ from theirs, or nil if there are none. It
// starts at the shard from, and adds whole shards until the message is full. next is the value of from for the
// following page, or 0 after the last one.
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

// A limit that denies or allows everything has no buckets, but charges, refunds and releases must still reach the
// buckets that it had before. So the functions below keep its last definition with buckets (the hidden entry), which
// accompanies its edit in messages and journals, for nodes that start or join in the meantime.
//
// That earlier definition cannot be a field of the edit. Older releases take an edit with an unknown field and no
// parameters for a kind of limit from a later release, and skip it.

// Hidden returns the rule that a limit had before an edit blocked it or made it unlimited, or nil if there is none.
// Charges, refunds and releases use it to reach the buckets from that time.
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

// hasNoBuckets reports whether a limit with these terms denies or allows everything, so that it needs no buckets.
func (t *Terms) hasNoBuckets() bool { return !t.Deleted && t.kindOf() == "" }

// trackLastWithBuckets updates l.lastWithBuckets, the newest entry of the limit itself that is neither blocked nor
// unlimited. A deletion counts too, so that a deleted definition is not used again.
func (l *limit) trackLastWithBuckets(e *Entry) {
	if e.Key == "" && !e.hasNoBuckets() && (l.lastWithBuckets == nil || e.replaces(l.lastWithBuckets)) {
		l.lastWithBuckets = new(*e)
	}
}

// withHidden returns a copy of the set that also knows the given earlier definitions of limits, for use by Set.Hidden.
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

// hiddenBy returns the last definition with buckets of each limit in edits that is now blocked or unlimited. They are
// sent along with the edits.
func (s *Set) hiddenBy(edits []Entry) (all []Entry) {
	for i := range edits {
		if edits[i].Key != "" {
			continue
		}
		if e := s.hiddenEntry(edits[i].Limit); e != nil {
			// The version is at least 1, since the receiver rejects version 0.
			all = append(all, Entry{ID: e.ID, Terms: e.Terms, Time: e.Time, Version: max(e.Version, 1)})
		}
	}
	return all
}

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
	// The cluster may have kept edits with such low versions from an earlier start of a node, and those must win too.
	// So floor decreases as time passes, by enough for about a thousand edits per second. It is below every clock-based
	// version since 1988.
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
			r.config.Logger.Warn("an edit that this node accepted while it was isolated is undone, since keys of the cluster depend on "+
				"what it removed: repeat it", "limit", name)
			entries = append(entries, undo...)
			delete(p.undo, name)
		}
	}
	return entries
}
