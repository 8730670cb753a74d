package redisgaps

import "time"

// A Disk stores the record of possibly missing usage while Redis is down and this node has unwritten usage. If a node
// without peers stops then, only its next run can report the loss.
type Disk interface {
	Read() ([][]byte, error)
	Replace(records [][]byte) error
}

// Restore loads the record of possibly missing usage that the previous process could not store in Redis. Call it before
// Start. onError gets the errors of later writes.
func (t *Tracker) Restore(disk Disk, onError func(error)) error {
	records, err := disk.Read()
	if err != nil {
		return err
	}
	t.disk, t.onDiskError, t.isOnDisk = disk, onError, len(records) > 0
	if !t.isOnDisk {
		return nil
	}
	t.mu.Lock()
	defer t.mu.Unlock()
	t.active = true
	t.foundAt = time.Now() // assume that Redis had the record, so that an empty Redis counts as having lost its data
	return t.register.Merge(records[0])
}

// syncWithDisk saves the record of possibly missing usage to disk if Redis has failed (redisErr) while usage is
// unwritten. It clears the saved copy once Redis has the record.
func (t *Tracker) syncWithDisk(redisErr error) {
	needsDisk := redisErr != nil && (t.isOnDisk || len(t.config.Unbilled()) > 0)
	if t.disk == nil || (!needsDisk && !t.isOnDisk) {
		return
	}
	var records [][]byte
	if needsDisk {
		t.mu.Lock()
		records = [][]byte{t.register.Encode()}
		t.mu.Unlock()
	}
	if err := t.disk.Replace(records); err != nil {
		t.onDiskError(err)
		return
	}
	t.isOnDisk = needsDisk
}
