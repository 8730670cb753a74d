package relay

import "sync/atomic"

// A worker runs a job on demand, and has no goroutine while it is idle. That matters since a node has several for each member.
type worker struct {
	job   func()
	wakes atomic.Int64 // calls of wake that no finished run of the job has served yet
}

// wake makes sure that a run of the job begins after this call. Runs do not overlap. The caller holds Mesh.mu.
func (m *Mesh) wake(w *worker) {
	if w.wakes.Add(1) > 1 {
		return
	}
	m.background(func() {
		for served := int64(1); served > 0; served = w.wakes.Add(-served) {
			w.job()
		}
	})
}
