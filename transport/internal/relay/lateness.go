package relay

import (
	"slices"
	"time"
)

// A member counts as slow if requests to it have timed out in slowSeconds different seconds, at most slowGap apart. A
// failover or a switch to a faster network path takes less time, so a problem that they solve is not reported.
const (
	slowSeconds = 5
	slowGap     = 10 * time.Second
)

// shortTimeouts is how many very short deadlines must be missed within a second to count as one timeout. A busy host
// misses a few anyway.
const shortTimeouts = 10

// A lateness counts the seconds in which requests to one member have timed out.
type lateness struct {
	seconds    int
	last       time.Time // when seconds was last incremented
	short      int       // how many requests with a very short deadline have timed out since shortSince
	shortSince time.Time
	logged     bool
}

func (l *lateness) add(now time.Time, short bool) {
	if short {
		if now.Sub(l.shortSince) >= time.Second {
			l.short, l.shortSince = 0, now
		}
		l.short++
		if l.short < shortTimeouts {
			return
		}
	}
	if !l.isRecent(now) {
		*l = lateness{}
	}
	if now.Sub(l.last) >= time.Second {
		l.seconds++
		l.last = now
	}
}

func (l *lateness) isRecent(now time.Time) bool { return now.Sub(l.last) < slowGap }

// isSlow reports whether a member that can be reached keeps responding late. The caller holds Mesh.mu.
func (x *member) isSlow() bool {
	reached := x.Gossip != "" && x.peer.lost.IsZero()
	return reached && x.lateness.seconds >= slowSeconds && x.lateness.isRecent(time.Now())
}

// SlowMembers returns the sorted ids of the members that keep responding late, and to which no other path is faster.
func (m *Mesh) SlowMembers() (ids []string) {
	m.mu.Lock()
	defer m.mu.Unlock()
	for _, x := range m.members {
		if x.isSlow() {
			ids = append(ids, x.ID)
		}
	}
	slices.Sort(ids)
	return slices.Compact(ids) // two incarnations of a node have the same id
}

// logIfSlow logs once that a member is slow.
func (m *Mesh) logIfSlow(x *member) {
	m.mu.Lock()
	isNew := x.isSlow() && !x.lateness.logged
	x.lateness.logged = x.lateness.logged || isNew
	m.mu.Unlock()
	if isNew {
		m.config.Logger.Warn("a member keeps responding late, and relaying through other nodes does not help. Checks of its keys are degraded. "+
			"Check its CPU limit, its load and its network", "member", x.ID)
	}
}
