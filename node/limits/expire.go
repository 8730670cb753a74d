package limits

import (
	"cmp"
	"time"
)

// Expire forgets the layers that have ended, and gives each key whose stored override has expired what follows that. Checks
// depend on it only if the clock of this machine is wrong. Call it every few seconds.
func (r *Registry) Expire() {
	r.followClock()
	r.mu.Lock()
	defer r.mu.Unlock()
	now := r.set.Now().UnixNano()
	var next *Set
	var edits []Entry
	for name, l := range r.set.limits {
		ofLayers := l.layers != nil && l.layers.due <= now
		ofOverrides := l.expires != 0 && l.expires <= now && r.sharesLayers()
		if !ofLayers && !ofOverrides {
			continue
		}
		if next == nil {
			next = r.set.With(nil)
		}
		l = l.clone()
		next.limits[name] = l
		if ofLayers {
			l.rebuildLayers(next.onFailure, func(y *layer) bool { return y.kept <= now })
			l.layers.settle()
		}
		if ofOverrides {
			edits = append(edits, l.successors(r.file.finder())...)
		}
	}
	if next != nil {
		r.publish(next)
	}
	if len(edits) > 0 {
		r.adopt(r.set.concealed(edits)) // every node makes the same edits, so none is sent
	}
}

func (l *limit) noteExpiry(e *Entry) {
	if e.Origin == FromCommand && e.Extras != (Extras{}) {
		if at := e.Extras.Terms().expiry(); at != 0 {
			l.expires = min(cmp.Or(l.expires, at), at)
		}
	}
}

// successors returns the edits that replace the expired overrides which commands have stored beside older nodes. Their versions
// are just above, so they yield to any command that this node has not received yet.
func (l *limit) successors(inFile func(ID) *Entry) (edits []Entry) {
	l.expires = 0
	for _, o := range l.overrides.all {
		e := o.entry
		if l.superseded[e.Key] {
			continue
		}
		if e.Origin != FromCommand || !e.Expired(l.clock.now()) {
			l.noteExpiry(&e)
			continue
		}
		e.Time, e.Version = e.Extras.Terms().expiry()/int64(time.Second), e.Version+1
		switch then, file := e.following(), inFile(e.ID); {
		case l.accepts(file) && (then == nil || *then == file.Terms):
			e.Terms, e.Origin = file.Terms, FromFile
		case then != nil:
			e.Terms = *then
		default:
			e.Terms, e.Origin = Terms{Deleted: true}, FromFile
		}
		edits = append(edits, e)
	}
	return edits
}

// succeedsEarly reports whether an edit is the successor of an override that is still in force, from a node whose clock is ahead.
// This node makes the same edit when the time has come.
func (e *Entry) succeedsEarly(old *Entry, now time.Time) bool {
	if e.Version != old.Version+1 {
		return false
	}
	expiry := old.Extras.Terms().expiry()
	return e.Time == expiry/int64(time.Second) && expiry > now.UnixNano()
}
