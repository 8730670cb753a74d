package members

import (
	"slices"
	"time"
)

// A node that cannot resolve its seeds would start a second cluster, and so would one whose seeds are down or behind a broken
// link. So the node also tries fallbacks: the members of Config.Remembered.
//
// Their addresses may belong to another cluster by now, which can have the same name and the same ids. Only a boot, the random
// number of one run of a node, is unique. So the node at such an address has to be the remembered boot, or remember one of the
// same boots itself.

// chooseFallbacks returns the addresses to try besides the seeds, given whether a name has failed to resolve and whether this node
// has yet to meet another one. Seeds that were no members may be those of a cluster to which the operator has moved the node.
func (s *search) chooseFallbacks(unresolved, unmet bool) (addrs []string) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.fallbacks = nil
	isSeed := func(m Member) bool { return s.hasLocked(m.Gossip) }
	if time.Since(s.since) < deadMemory && (unresolved || unmet && slices.ContainsFunc(s.remembered, isSeed)) {
		s.fallbacks = slices.DeleteFunc(slices.Clone(s.remembered), isSeed)
	}
	for _, m := range s.fallbacks {
		addrs = append(addrs, m.Gossip)
	}
	return addrs
}

// fallbackAt returns the member that is remembered at an address, if it is tried as a fallback now.
func (s *search) fallbackAt(addr string) (Member, bool) {
	s.mu.Lock()
	defer s.mu.Unlock()
	at := slices.IndexFunc(s.fallbacks, func(m Member) bool { return m.Gossip == addr })
	if at < 0 {
		return Member{}, false
	}
	return s.fallbacks[at], true
}

// boots returns the remembered boots, for an Origin.
func (s *search) boots() (all []uint64) {
	for _, m := range s.remembered[:min(len(s.remembered), mostSeeds)] {
		all = append(all, m.Boot)
	}
	return all
}

// sharesPast reports whether another node remembers a boot that this one remembers.
func (s *search) sharesPast(r Resident) bool {
	return r.Origin != nil && slices.ContainsFunc(s.boots(), func(boot uint64) bool { return slices.Contains(r.Origin.Remembered, boot) })
}
