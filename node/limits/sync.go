package limits

import (
	"bytes"
	"cmp"
	"encoding/json"
	"fmt"
	"iter"
	"slices"

	"github.com/tokenring/tokenring/node/protocol"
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
		// Remember edits that come from other nodes' limits files, so that a reload here does not repeat them. That includes a
		// reset of the limit named default to its built-in values (origin FromNobody), after a file has dropped it.
		if e.Origin != FromCommand {
			peerEdits := append(r.peerFileEdits[e.ID], e.Terms)
			r.peerFileEdits[e.ID] = peerEdits[max(0, len(peerEdits)-maxPeerFileEdits):]
		}
		if err := r.config.Keep(e.ruleFor(e, e.catalog(), r.config.OnFailure)); err != nil && !e.Deleted {
			r.config.Logger.Warn("this node cannot apply a limit as other nodes do, so its callers may get different responses: "+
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
			if e := l.written(); e.Version > 0 && !yield(e.hash(), e) {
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

// Page returns a message with the edits that another node may lack, or nil if there are none. theirs is that node's
// result of ShardDigests. Page adds whole shards whose digests differ, beginning with the shard numbered from, until the
// message is full. next is where the following page begins, or 0 after the last one.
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
