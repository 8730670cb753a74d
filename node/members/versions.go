package members

import "slices"

// Older returns the ids of the members that do not speak this version of the protocol between nodes yet.
func (m *Members) Older(version int) (ids []string) {
	for _, other := range m.record.present() {
		if other.Protocol < version {
			ids = append(ids, other.ID)
		}
	}
	slices.Sort(ids)
	return ids
}

// Protocol returns the highest version of the peer protocol that all members speak.
func (m *Members) Protocol() int {
	version := MaxProtocol
	for _, other := range m.record.present() {
		version = min(version, other.Protocol)
	}
	return version
}

// Require makes this node refuse nodes that do not speak this version of the protocol between nodes. It also
// tells the others, so that an older node refuses this one in turn, and does not take over partitions from
// it. A lower version than before lets older nodes join again.
func (m *Members) Require(version int) {
	if m.record.require(version) && m.list != nil { // before Start nobody has to be told
		m.running.Go(m.tellState)
	}
}

// require reports whether the version differs from the one that was required before.
func (r *record) require(version int) bool {
	r.mu.Lock()
	defer r.mu.Unlock()
	before := r.self.MinProtocol
	r.self.MinProtocol = max(r.self.leastProtocol(), version)
	return r.self.MinProtocol != before
}

// SetLimitsFile tells the other members the digest of this node's limits file. Call it after Start.
func (m *Members) SetLimitsFile(digest uint32) {
	m.record.mu.Lock()
	changed := m.record.self.LimitsFile != digest
	m.record.self.LimitsFile = digest
	m.record.mu.Unlock()
	if changed {
		m.record.poke()
		m.running.Go(m.tellState)
	}
}
