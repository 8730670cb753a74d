package bucket

import (
	"cmp"
	"maps"
	"slices"
	"strings"
	"time"
)

// An Omission is a time for which the usage of a quota may be missing.
type Omission struct {
	Name     string // of the limit, or "" for any
	Reason   string // as usage reports name it
	From, To int64  // Unix nanoseconds
	InDoubt  bool   // the operations were sent without a response, and may have counted
	Receiver uint64 // of those: the boot of a node, or 0 for a shared store
}

// An omissionID names the omissions that are kept as one.
type omissionID struct {
	name, reason string
	end          int64 // of their period, or of their hour
}

const maxOmissions = 1024

func (l *losses) addOmission(o Omission) {
	l.addPeriodOmission(o, o.To-o.To%int64(time.Hour)+int64(time.Hour))
}

func (l *losses) addPeriodOmission(o Omission, end int64) {
	// Names with a space are those of inline limits, which have no reports, and which callers can make up.
	if strings.Contains(o.Name, " ") {
		return
	}
	l.mu.Lock()
	defer l.mu.Unlock()
	id := omissionID{o.Name, o.Reason, end}
	if known, ok := l.omitted[id]; ok {
		o.From, o.To = min(o.From, known.From), max(o.To, known.To)
	} else if len(l.omitted) >= maxOmissions {
		ids := slices.Collect(maps.Keys(l.omitted))
		oldest := slices.MinFunc(ids, func(a, b omissionID) int { return cmp.Compare(a.end, b.end) })
		delete(l.omitted, oldest)
	}
	l.omitted[id] = o
}

// Omissions returns the latest times for which the store has evicted usage of a quota, or has refused it with ErrFull.
func (s *Store) Omissions() []Omission {
	s.losses.mu.Lock()
	defer s.losses.mu.Unlock()
	return slices.Collect(maps.Values(s.losses.omitted))
}

// HasEvicted reports whether this store has evicted usage that a query would list. Since is a time, in Unix nanoseconds,
// before which none of the listed periods began.
func (s *Store) HasEvicted(q UsageQuery, since int64) bool {
	l, now := s.losses, s.clock.UnixNano()
	l.mu.Lock()
	defer l.mu.Unlock()
	for id, o := range l.omitted {
		listed := id.end > now
		if q.Previous {
			listed = since < id.end && id.end <= now && now-id.end < int64(q.Keep)
		}
		ofAnyLimit := o.Name == "" && o.To > since
		ofThisLimit := o.Name == q.Name && listed
		if o.Reason == "evicted" && (ofAnyLimit || ofThisLimit) {
			return true
		}
	}
	return false
}
