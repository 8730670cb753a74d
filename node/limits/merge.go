package limits

import (
	"bytes"
	"cmp"
	"encoding/json"
	"fmt"
	"hash/fnv"
	"iter"
	"slices"

	"github.com/tokenring/tokenring/internal/protocol"
)

// maxMessageBytes is about the size of a message. Other nodes accept 20 MB, which is enough even if all keys
// have to be escaped. Messages are not smaller, since each one makes the receiver copy the limits that it
// changes.
const maxMessageBytes = 3 << 20

// maxHeard is how many edits of one limit from other nodes' files are remembered until this node's file
// changes too.
const maxHeard = 8

// A message brings edits to other nodes, in JSON. Older releases skip its other members, also in a journal after a rollback.
type message struct {
	Edits  []Entry `json:"edits"`
	Layers []Entry `json:"layers,omitempty"` // encode moves them here
	Offers []Entry `json:"offers,omitempty"` // see Set.offers
	Hidden []Entry `json:"hidden,omitempty"` // see hidden.go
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
	all := []*Entry{set.written(ID{Limit: id.Limit})}
	if id.Key != "" {
		all = append(all, set.written(id))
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
	r.holdBackFor(m.Offers)
	return len(newer) > 0, nil
}

// merge adopts and returns the edits of a message that are newer than the ones here.
func (r *Registry) merge(m message) []Entry {
	r.mu.Lock()
	defer r.mu.Unlock()
	all := r.set.concealed(m.Edits)
	newer := all[:0]
	for i := range all {
		if r.set.lacks(&all[i]) {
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
			heard := append(r.heard[e.ID], e.Terms)
			r.heard[e.ID] = heard[max(0, len(heard)-maxHeard):]
		}
		if err := r.config.Keep(e.ruleFor(e, e.catalog(), r.config.OnFailure)); err != nil && !e.Deleted {
			r.config.Logger.Warn("this node cannot apply a limit as other nodes do, so its callers may get different answers: "+
				"give it the same settings as the others", "limit", e.Limit, "error", err)
		}
	}
	r.warnOfFile(newer)
	r.warnOfOverruled(newer)
	r.set = r.set.withHidden(m.Hidden)
	r.adopt(newer)
	return newer
}

// lacks reports whether an edit of another node is news.
func (s *Set) lacks(e *Entry) bool {
	if old := s.replaced(e); old != nil {
		return e.replaces(old) && !e.succeedsEarly(old, s.Now())
	}
	return e.Extras.Terms().keptUntil() > s.Now().UnixNano() // otherwise this node has forgotten it already
}

// readMessage reads a message up to the first invalid edit, and leaves the layers among the edits. Anyone who reaches the gossip
// port can send messages. One with six million empty edits would take gigabytes.
func (r *Registry) readMessage(data []byte) (m message, err error) {
	var skipped []Entry
	ofLaterKind, d := laterKinds(), json.NewDecoder(bytes.NewReader(data))
	seen := map[*[]Entry]map[slot]bool{&m.Edits: {}, &m.Offers: {}, &m.Hidden: {}}
	err = enclosed(d, '{', '}', func() error {
		name, err := d.Token()
		list := map[json.Token]*[]Entry{"edits": &m.Edits, "layers": &m.Edits, "offers": &m.Offers, "hidden": &m.Hidden}[name]
		if err != nil || list == nil {
			var other json.RawMessage // a field that only newer releases know
			return cmp.Or(err, d.Decode(&other))
		}
		return enclosed(d, '[', ']', func() error {
			var e Entry
			begin := d.InputOffset()
			err := d.Decode(&e)
			e.dropFallback()
			if err := cmp.Or(err, e.validate()); err != nil {
				return err
			}
			if seen[list][e.slot()] {
				return fmt.Errorf("two edits of limit %q for one key", e.Limit)
			}
			seen[list][e.slot()] = true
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

// enclosed reads a JSON object or list. It calls item for each element, and item has to read the element.
func enclosed(d *json.Decoder, first, last json.Delim, item func() error) error {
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

// hash returns the part of an entry in Digest: 0 if it is not an edit but was read at the start.
func (e *Entry) hash() uint64 {
	if e.Version == 0 {
		return 0
	}
	h := fnv.New64a()
	h.Write([]byte(e.text()))
	return h.Sum64()
}
