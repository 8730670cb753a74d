package members

import "time"

// informTimeout is how long a joining node waits for the data that the others share, while none of it arrives.
const informTimeout = 3 * time.Second

// isInformed reports whether this node has the data of the others, or has waited long enough for it. Without
// that data it would decide by outdated limits.
func (s *sharing) isInformed() bool {
	met := s.members.record.exchangedAt()
	if s.members.shared == nil || s.members.record.state() != Joining || met.IsZero() {
		return true
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.informed || s.transfers == 0 && time.Since(met) > informTimeout && time.Since(s.progress) > informTimeout
}

// isCatchingUp reports whether this node may lack data that the others have. Unlike isInformed, it does not take a
// joining node that has met nobody yet for the first of a cluster.
func (s *sharing) isCatchingUp() bool {
	return s.members.record.state() == Joining && s.members.record.exchangedAt().IsZero() || !s.isInformed()
}

// AwaitsShared reports whether this node lacks the Shared of the others, and can expect it soon. It cannot if it has tried its seeds
// and reached none.
func (m *Members) AwaitsShared() bool {
	inVain := m.triedSeeds.Load() && m.record.exchangedAt().IsZero()
	return !inVain && m.sharing.isCatchingUp()
}

// needsSupplier reports whether this node lacks data, and none is on its way.
func (s *sharing) needsSupplier() bool {
	informed := s.isInformed()
	s.mu.Lock()
	defer s.mu.Unlock()
	return !informed && s.transfers == 0
}

// inform notes that a member with all data has sent all of it.
func (s *sharing) inform() {
	s.mu.Lock()
	s.informed = true
	s.mu.Unlock()
	s.members.record.poke()
}

// An outcome says how a transfer of data to this node has ended.
type outcome int

const (
	failed   outcome = iota // nothing arrived
	idle                    // nothing was new
	advanced                // something was new
)

// beginTransfer keeps a joining node waiting until the returned function is called, unless its wait is over already.
// News start the wait again. So does the first failure, to give another member a turn.
func (s *sharing) beginTransfer() (end func(outcome)) {
	if s.isInformed() {
		return func(outcome) {}
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	s.transfers++
	return func(o outcome) {
		s.mu.Lock()
		defer s.mu.Unlock()
		s.transfers--
		if o == advanced || o == failed && !s.retried {
			s.progress = time.Now()
		}
		s.retried = s.retried || o == failed
	}
}
