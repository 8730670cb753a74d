package bucket

import (
	"cmp"
	"maps"
	"slices"
	"strings"
	"time"
)

// An Omission is a time interval in which usage of a quota may be missing from reports.
type Omission struct {
	Name     string // name of the limit, or "" if any limit may be affected
	Reason   string // the reason that usage reports show, such as "evicted" or "full"
	From, To int64  // Unix nanoseconds
	InDoubt  bool   // the usage was sent to its owner without a response, so it may have been counted
	Receiver uint64 // if InDoubt: the id of the node process (incarnation) that it was sent to, or 0 for a shared store
}

// An omissionID groups omissions: those with the same id are merged into one interval.
type omissionID struct {
	name, reason string
	end          int64 // end of the quota period, or of the hour, in which the usage is missing; Unix nanoseconds
}

const maxOmissions = 1024

func (l *losses) addOmission(o Omission) {
	l.addPeriodOmission(o, o.To-o.To%int64(time.Hour)+int64(time.Hour))
}

func (l *losses) addPeriodOmission(o Omission, end int64) {
	// A name with a space belongs to an inline limit, whose parameters come with the request. Those have no usage
	// reports, and callers can make up any number of them.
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

// Omissions returns the latest intervals for which the store has evicted usage of a quota, or has refused it with
// ErrFull.
func (s *Store) Omissions() []Omission {
	s.losses.mu.Lock()
	defer s.losses.mu.Unlock()
	return slices.Collect(maps.Values(s.losses.omitted))
}

// HasEvicted reports whether the store has evicted usage that the query would have listed. Since is a lower bound for
// the start of the listed periods, in Unix nanoseconds.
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
