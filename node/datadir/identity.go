package datadir

import (
	"encoding/binary"
	"fmt"
)

// An identity distinguishes the lock file from a copy of it, which is how a restored backup is detected. It is stored in the
// lock file, after the watermark. It includes neither the ctime, which chown changes, nor the device number, which a reboot may
// change.
type identity struct {
	birth uint64 // Unix nanoseconds; 0 if the system or the file system does not record it
	inode uint64 // or the result of Config.Identity
}

// identitySize is the size of an identity in bytes.
const identitySize = 16

// matches reports whether two identities are of the same file. It compares creation times if both are known, since a new file often
// gets the inode number of one that was just removed.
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

// identify asks the file system for the actual identity of the lock file.
func (d *Dir) identify() identity {
	if d.config.Identity != nil {
		return identity{inode: d.config.Identity(d.lock)}
	}
	return identity{birth: birthTime(d.lock), inode: inode(d.lock)}
}

// readIdentity returns the identity that the lock file records. Releases up to v0.4.0 record none.
func (d *Dir) readIdentity() (identity, bool) {
	var b [identitySize]byte
	if _, err := d.lock.ReadAt(b[:], watermarkSize); err != nil {
		return identity{}, false
	}
	return identity{birth: binary.LittleEndian.Uint64(b[:]), inode: binary.LittleEndian.Uint64(b[8:])}, true
}

// isCopy reports whether the lock file was copied from another one.
func (d *Dir) isCopy() bool {
	recorded, ok := d.readIdentity()
	return ok && !recorded.matches(d.identity)
}

// recordIdentity writes the lock file's identity into it, once per Open. That erases the evidence that the directory was a copy, so
// call it only after a batch or a snapshot, whose Head.Notes record that it was a copy, is on disk. Concurrent calls write the same
// bytes.
func (d *Dir) recordIdentity() error {
	if d.identityRecorded.Load() {
		return nil
	}
	_, err := d.lock.WriteAt(d.identity.append(nil), watermarkSize)
	if err == nil {
		err = d.config.Sync(d.lock)
	}
	if err != nil {
		return fmt.Errorf("record the identity of the directory: %w", err)
	}
	d.identityRecorded.Store(true)
	return nil
}
