package members

import (
	"slices"
	"time"
)

// A node that cannot resolve its seeds would start a second cluster. So it also tries the addresses of Config.Remembered.
// They may belong to another cluster by now, so the node there is checked like the successor of a lost member, and must have
// one of the remembered ids as well.

// fallBack says whether the name of a seed has failed to resolve, and returns the addresses to try in its place.
func (s *search) fallBack(unresolved bool) (addrs []string) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.fallsBack = unresolved && time.Since(s.since) < deadMemory
	for _, m := range s.standIns() {
		addrs = append(addrs, m.Gossip)
	}
	return addrs
}

// standIns returns the remembered members that stand in for seeds now. The caller holds the lock.
func (s *search) standIns() []Member {
	if !s.fallsBack {
		return nil
	}
	return slices.DeleteFunc(slices.Clone(s.remembered), func(m Member) bool { return s.hasLocked(m.Gossip) })
}

// standInAt returns the member that is remembered at an address, if it stands in for a seed.
func (s *search) standInAt(addr string) (Member, bool) {
	s.mu.Lock()
	defer s.mu.Unlock()
	for _, m := range s.standIns() {
		if m.Gossip == addr {
			return m, true
		}
	}
	return Member{}, false
}

// remembers reports whether a remembered member has this id.
func (s *search) remembers(id string) bool {
	return slices.ContainsFunc(s.remembered, func(m Member) bool { return m.ID == id })
}
