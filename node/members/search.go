package members

import (
	"fmt"
	"slices"
	"strings"
	"sync"
	"time"
)

// A search holds the seeds and what came of asking them.
type search struct {
	since      time.Time
	remembered []Member // see remembered.go

	mu        sync.Mutex // guards what follows
	seeds     []*seed    // without this node itself
	fallbacks []Member   // those of remembered that are tried now
}

type seed struct {
	name  string   // as in Config.Seeds
	addrs []string // its addresses when it was last resolved
	err   error    // why the last attempt to exchange states with it failed, or nil
}

func newSearch(names []string, remembered []Member) *search {
	s := &search{since: time.Now(), remembered: remembered}
	for _, name := range names {
		s.seeds = append(s.seeds, &seed{name: name})
	}
	return s
}

// leaveOut drops the seeds that a function selects, and reports whether none is left.
func (s *search) leaveOut(which func(name string) bool) bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.seeds = slices.DeleteFunc(s.seeds, func(s *seed) bool { return which(s.name) })
	return len(s.seeds) == 0
}

// founder reports whether this node has no seeds, or only itself.
func (s *search) founder() bool { return s.leaveOut(func(string) bool { return false }) }

func (s *search) names() (all []string) {
	s.mu.Lock()
	defer s.mu.Unlock()
	for _, seed := range s.seeds {
		all = append(all, seed.name)
	}
	return all
}

// resolved notes the addresses of a seed. If DNS has failed, the old ones stay.
func (s *search) resolved(name string, addrs []string, err error) {
	s.mu.Lock()
	defer s.mu.Unlock()
	for _, seed := range s.seeds {
		switch {
		case seed.name != name:
		case err != nil:
			seed.err = err
		default:
			seed.addrs = addrs
		}
	}
}

// has reports whether an address is that of a seed.
func (s *search) has(addr string) bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.hasLocked(addr)
}

func (s *search) hasLocked(addr string) bool {
	return slices.ContainsFunc(s.seeds, func(seed *seed) bool { return slices.Contains(seed.addrs, addr) })
}

// tried notes the result of an exchange of states with the node at an address.
func (s *search) tried(addr string, err error) {
	s.mu.Lock()
	defer s.mu.Unlock()
	for _, seed := range s.seeds {
		if slices.Contains(seed.addrs, addr) {
			seed.err = err
		}
	}
}

// found returns hashes of the addresses of all seeds, and for how long this node has been looking for them.
func (s *search) found() (seeds []uint64, looking time.Duration) {
	s.mu.Lock()
	defer s.mu.Unlock()
	for _, seed := range s.seeds {
		for _, addr := range seed.addrs {
			seeds = append(seeds, hash(addr))
		}
	}
	return seeds, time.Since(s.since)
}

// failures says for each seed that was not reached why.
func (s *search) failures() string {
	s.mu.Lock()
	defer s.mu.Unlock()
	var all []string
	for _, seed := range s.seeds {
		if seed.err != nil {
			all = append(all, fmt.Sprintf("%s: %v", seed.name, seed.err))
		}
	}
	return strings.Join(all, "; ")
}
