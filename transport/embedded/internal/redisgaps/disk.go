package redisgaps

import "time"

// A Disk keeps the record while this node has unwritten usage and Redis is down. If the node ends then, and has no peer,
// only its next run can report the loss.
type Disk interface {
	Read() ([][]byte, error)
	Replace(records [][]byte) error
}

// Restore loads what the last run could not store in Redis. Call it before Start. onError gets the errors of later writes.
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
	t.foundAt = time.Now() // an empty Redis must not get the old counted_since back
	return t.register.Merge(records[0])
}

// syncWithDisk follows an attempt to store the record in Redis, whose result it gets.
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
