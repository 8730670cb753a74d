package datadir

import (
	"errors"
	"os"
	"sync"
	"time"
)

const (
	// failureMarkerName names a file that exists while the last write to the change log has failed or was late. It is empty, so
	// it can be created on a full disk.
	failureMarkerName = "changes.failed"
	// lateAfter is how long a write of changes may take. With a write per second, a crash then loses at most two seconds.
	lateAfter = time.Second
	// markerTimeout is how long Close waits for the file failureMarkerName to be created.
	markerTimeout = 5 * time.Second
)

// A watchdog creates the failure marker when a write to the change log fails or is late, and removes it after a timely one. The
// desired state is kept in memory and applied to the file separately, since the disk may hang.
type watchdog struct {
	dir *Dir

	mu         sync.Mutex    // guards the fields before fileSem; never held during I/O
	wantMarker bool          // the failure marker file should exist
	alarms     uint64        // number of writes that have failed or were late
	stops      uint64        // number of graceful stops
	queued     bool          // an updateInBackground has been started, and has yet to read wantMarker
	updated    chan struct{} // closed when the last such goroutine has updated the marker; nil if there was none
	closed     bool

	fileSem chan struct{} // a mutex, held while the marker is created or removed; guards the flags below
	created bool          // the marker is known to exist
	removed bool          // it is known not to exist; at first, neither is known
}

// An attempt is one call of AppendBuckets.
type attempt struct {
	alarms, stops uint64 // the watchdog's counters when the call began
	alarmed       bool   // the call was counted as failed or late; guarded by the watchdog's lock
}

// watch runs a write to the change log, and calls alarm if it fails or is late.
func (w *watchdog) watch(write func(*attempt) error) error {
	w.mu.Lock()
	a := &attempt{alarms: w.alarms, stops: w.stops}
	w.mu.Unlock()
	timer := time.AfterFunc(lateAfter, func() { w.alarm(a) })
	err := write(a)
	inTime := timer.Stop()
	failed := err != nil && !errors.Is(err, errClosed)
	if failed || !inTime {
		w.alarm(a) // do not leave this to the timer, whose goroutine might run only after the next write
	}
	return err
}

// alarm records a failed or late write, and creates the marker in the background. Only the first call for an attempt counts.
func (w *watchdog) alarm(a *attempt) {
	w.mu.Lock()
	defer w.mu.Unlock()
	if a.alarmed || w.closed || a.stops != w.stops {
		return
	}
	a.alarmed = true
	w.alarms++
	w.wantMarker = true
	if !w.queued {
		w.queued = true
		w.updated = make(chan struct{})
		go w.updateInBackground(w.updated)
	}
}

func (w *watchdog) updateInBackground(updated chan<- struct{}) {
	w.fileSem <- struct{}{}
	w.mu.Lock()
	w.queued = false
	w.mu.Unlock()
	existed := w.created
	w.created = false // create the marker file again, in case someone has removed it
	_ = w.update()    // if this fails, the next write to the change log tries again
	isNew := w.created && !existed
	<-w.fileSem
	close(updated)
	if isNew {
		_ = syncDir(w.dir.config.Path, w.dir.config.Sync) // best effort: it may well hang or fail, as the write did
	}
}

// finish records the result of a write to the change log, and updates the failure marker file. It may block on the disk.
func (w *watchdog) finish(a *attempt, err error) {
	if err != nil {
		w.alarm(a)
	}
	w.fileSem <- struct{}{}
	defer func() { <-w.fileSem }()
	w.mu.Lock()
	if err == nil && a.alarms == w.alarms {
		w.wantMarker = false
	}
	w.mu.Unlock()
	_ = w.update() // if this fails, the next write to the change log tries again
}

// stop removes the failure marker after the final snapshot of a graceful stop, which includes the changes of all earlier writes.
func (w *watchdog) stop() error {
	w.fileSem <- struct{}{}
	defer func() { <-w.fileSem }()
	w.mu.Lock()
	w.stops++
	w.wantMarker = false
	w.mu.Unlock()
	return w.update()
}

// superseded reports whether the final snapshot of a graceful stop was written after the attempt began.
func (w *watchdog) superseded(a *attempt) bool {
	w.mu.Lock()
	defer w.mu.Unlock()
	return a.stops != w.stops
}

// update creates or removes the failure marker file, according to wantMarker. The caller holds fileSem.
func (w *watchdog) update() (err error) {
	w.mu.Lock()
	wantMarker := w.wantMarker
	w.mu.Unlock()
	path := w.dir.path(failureMarkerName)
	switch {
	case wantMarker && !w.created:
		w.removed = false
		w.created = os.WriteFile(path, nil, 0o600) == nil
		if !w.created { // perhaps out of inodes or descriptors, so record the failure in the lock file, which is open
			err = w.dir.setWatermark(maxWatermark)
		}
	case !wantMarker && !w.removed:
		w.created = false
		err = ignoreMissing(os.Remove(path))
		w.removed = err == nil
	}
	return err
}

// close waits until the failure marker file is up to date, and reports whether that wait timed out.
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
	case <-time.After(markerTimeout):
		return true
	}
}
