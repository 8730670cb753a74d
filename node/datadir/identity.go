package datadir

import (
	"encoding/binary"
	"fmt"
)

// An identity tells the lock file from a copy of it, and so a directory from a restored backup. It is recorded in that file, behind
// the mark. It has neither the change time, which chown alters, nor the device number, which a reboot may alter.
type identity struct {
	birth uint64 // Unix nanoseconds; 0 if the system or the file system does not record it
	inode uint64 // or the result of Config.Identity
}

// identitySize is the size of an identity in bytes.
const identitySize = 16

// matches prefers the birth time, since a new file often gets the inode number of one that was just removed.
func (i identity) matches(other identity) bool {
	if i.birth != 0 && other.birth != 0 {
		return i.birth == other.birth
	}
	return i.inode == other.inode
}

func (i identity) append(b []byte) []byte {
	b = binary.LittleEndian.AppendUint64(b, i.birth)
	return binary.LittleEndian.AppendUint64(b, i.inode)
}

// identify returns the identity that the lock file has.
func (d *Dir) identify() identity {
	if d.config.Identity != nil {
		return identity{inode: d.config.Identity(d.lock)}
	}
	return identity{birth: birthTime(d.lock), inode: inode(d.lock)}
}

// readIdentity returns the identity that the lock file records. Releases up to 72a1f5d record none.
func (d *Dir) readIdentity() (identity, bool) {
	var b [identitySize]byte
	if _, err := d.lock.ReadAt(b[:], markSize); err != nil {
		return identity{}, false
	}
	return identity{birth: binary.LittleEndian.Uint64(b[:]), inode: binary.LittleEndian.Uint64(b[8:])}, true
}

// isCopy reports whether the lock file was copied from another one.
func (d *Dir) isCopy() bool {
	recorded, ok := d.readIdentity()
	return ok && !recorded.matches(d.identity)
}

// adopt records the identity of the lock file, once in a run. Call it only when a batch or a snapshot of this run is on disk: its
// note then says whether the directory was a copy. Concurrent calls write the same bytes.
func (d *Dir) adopt() error {
	if d.adopted.Load() {
		return nil
	}
	_, err := d.lock.WriteAt(d.identity.append(nil), markSize)
	if err == nil {
		err = d.config.Sync(d.lock)
	}
	if err != nil {
		return fmt.Errorf("record the identity of the directory: %w", err)
	}
	d.adopted.Store(true)
	return nil
}
