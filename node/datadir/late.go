package datadir

import (
	"errors"
	"os"
	"sync"
	"time"
)

const (
	// behindName is the marker: an empty file, for which even a full disk has room. It exists while the last write of changes has
	// failed or was late.
	behindName = "changes.failed"
	// lateAfter is how long a write of changes may take. With a write per second, a crash then loses at most two seconds.
	lateAfter = time.Second
	// markerPatience is how long Close waits for the marker to be created.
	markerPatience = 5 * time.Second
)

// A watchdog keeps the marker up to date. Whether it should exist is decided in memory, which never blocks. The file follows.
type watchdog struct {
	dir *Dir

	mu      sync.Mutex    // guards the fields up to turn; never held during I/O
	behind  bool          // the marker should exist
	alarms  uint64        // writes that have failed or were late
	stops   uint64        // graceful stops
	queued  bool          // a goroutine has yet to look at behind
	updated chan struct{} // closed when the last such goroutine has updated the marker; nil if there was none
	closed  bool

	turn    chan struct{} // holds one while the marker is created or removed; guards the flags below
	created bool          // the marker is known to exist
	removed bool          // it is known not to exist; at first, neither is known
}

// An attempt is one call of AppendBuckets.
type attempt struct {
	alarms, stops uint64 // of the watchdog when it began
	alarmed       bool   // guarded by the watchdog's lock
}

// watch runs a write of changes, and has the marker created if that fails or is late.
func (w *watchdog) watch(write func(*attempt) error) error {
	w.mu.Lock()
	a := &attempt{alarms: w.alarms, stops: w.stops}
	w.mu.Unlock()
	timer := time.AfterFunc(lateAfter, func() { w.alarm(a) })
	err := write(a)
	inTime := timer.Stop()
	failed := err != nil && !errors.Is(err, errClosed)
	if failed || !inTime {
		w.alarm(a) // the timer's goroutine might run only after the next write
	}
	return err
}

// alarm has the marker created in the background. Only the first call for an attempt counts.
func (w *watchdog) alarm(a *attempt) {
	w.mu.Lock()
	defer w.mu.Unlock()
	if a.alarmed || w.closed || a.stops != w.stops {
		return
	}
	a.alarmed = true
	w.alarms++
	w.behind = true
	if !w.queued {
		w.queued = true
		w.updated = make(chan struct{})
		go w.updateInBackground(w.updated)
	}
}

func (w *watchdog) updateInBackground(updated chan<- struct{}) {
	w.turn <- struct{}{}
	w.mu.Lock()
	w.queued = false
	w.mu.Unlock()
	existed := w.created
	w.created = false // someone may have removed it
	_ = w.update()    // a marker that stays is removed by the next write
	isNew := w.created && !existed
	<-w.turn
	close(updated)
	if isNew {
		_ = syncDir(w.dir.config.Path, w.dir.config.Sync) // against a power loss; likely to hang or fail as the write has
	}
}

// finish records the result of an attempt, and updates the marker. It may block on the disk.
func (w *watchdog) finish(a *attempt, err error) {
	if err != nil {
		w.alarm(a)
	}
	w.turn <- struct{}{}
	defer func() { <-w.turn }()
	w.mu.Lock()
	if err == nil && a.alarms == w.alarms {
		w.behind = false
	}
	w.mu.Unlock()
	_ = w.update() // a marker that stays is removed by the next write
}

// stop removes the marker after the snapshot of a graceful stop, which makes up for all writes that have begun.
func (w *watchdog) stop() error {
	w.turn <- struct{}{}
	defer func() { <-w.turn }()
	w.mu.Lock()
	w.stops++
	w.behind = false
	w.mu.Unlock()
	return w.update()
}

// superseded reports whether a graceful stop has come since an attempt began.
func (w *watchdog) superseded(a *attempt) bool {
	w.mu.Lock()
	defer w.mu.Unlock()
	return a.stops != w.stops
}

// update creates or removes the marker. The caller has the turn.
func (w *watchdog) update() (err error) {
	w.mu.Lock()
	behind := w.behind
	w.mu.Unlock()
	path := w.dir.path(behindName)
	switch {
	case behind && !w.created:
		w.removed = false
		w.created = os.WriteFile(path, nil, 0o600) == nil
		if !w.created { // without inodes or descriptors, only the open lock file can be written
			err = w.dir.setMark(unreached)
		}
	case !behind && !w.removed:
		w.created = false
		err = ignoreMissing(os.Remove(path))
		w.removed = err == nil
	}
	return err
}

// close waits until the marker is up to date, and reports whether that hangs.
func (w *watchdog) close() (hung bool) {
	w.mu.Lock()
	w.closed = true
	updated := w.updated
	w.mu.Unlock()
	if updated == nil {
		return false
	}
	select {
	case <-updated:
		return false
	case <-time.After(markerPatience):
		return true
	}
}
