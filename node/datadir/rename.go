package datadir

import (
	"cmp"
	"errors"
	"fmt"
	"io"
	"os"
)

// Rename changes the cluster name and the node id that the directory at path belongs to, and returns the former owner. An empty
// field of to keeps its value. Rename returns an error if a node uses the directory.
//
// It replaces the owner record of one file after another, and changes nothing else. If it is interrupted, no node can use the
// directory until Rename has been repeated.
func Rename(path string, to Owner) (from Owner, err error) {
	return (&Dir{config: Config{Path: path, Sync: (*os.File).Sync}}).rename(to)
}

func (d *Dir) rename(to Owner) (from Owner, err error) {
	first, err := OwnerOf(d.config.Path)
	if err != nil {
		return Owner{}, err
	}
	to = Owner{cmp.Or(to.Cluster, first.Cluster), cmp.Or(to.ID, first.ID)}
	if err := d.lockForRename(); err != nil {
		return Owner{}, err
	}
	defer d.lock.Close()
	d.config.Cluster, d.config.ID = to.Cluster, to.ID
	names, from, err := d.foreignFiles()
	if err != nil {
		return Owner{}, err
	}
	for _, name := range names {
		if err := d.renameFile(name, from); err != nil {
			return Owner{}, fmt.Errorf("rewrite %s: %w", d.path(name), err)
		}
	}
	return cmp.Or(from, to), nil
}

func (d *Dir) lockForRename() error {
	dir, err := os.Stat(d.config.Path)
	if err != nil {
		return err
	}
	f, err := os.OpenFile(d.path(lockName), os.O_RDWR, 0)
	if errors.Is(err, os.ErrNotExist) {
		f, err = createLike(d.path(lockName), dir, 0o600)
	}
	if err != nil {
		return err
	}
	if err := lock(f); errors.Is(err, errInUse) {
		return errors.Join(errors.New("a running node uses this directory: stop it first"), f.Close())
	} else if err != nil {
		return errors.Join(err, f.Close())
	}
	d.lock = f
	return nil
}

// foreignFiles returns the files that still have the old owner, and that owner. Segments come first, because Open checks only
// the other files, and must keep failing until the rename is complete.
func (d *Dir) foreignFiles() (names []string, owner Owner, err error) {
	segments, err := d.segments()
	if err != nil {
		return nil, Owner{}, err
	}
	var all []string
	for _, n := range segments {
		all = append(all, segmentName(n))
	}
	others, err := d.snapshotAndLogNames()
	if err != nil {
		return nil, Owner{}, err
	}
	for _, name := range append(all, others...) {
		err := d.checkHeader(name)
		foreign, ok := errors.AsType[*ForeignError](err)
		switch {
		case err == nil:
		case !ok:
			return nil, Owner{}, err
		case len(names) > 0 && owner != Owner{foreign.Cluster, foreign.ID}:
			return nil, Owner{}, fmt.Errorf("%s belongs to node %q of cluster %q, but %s to node %q of cluster %q: expected the files "+
				"of one node, or the names of a rename that was interrupted", name, foreign.ID, foreign.Cluster, names[0], owner.ID, owner.Cluster)
		default:
			names, owner = append(names, name), Owner{foreign.Cluster, foreign.ID}
		}
	}
	return names, owner, nil
}

// renameFile replaces the record that names a file's node. That can change the file's size, so the watermark (its recorded minimum
// size) has to follow. To remain a lower bound after a crash, it is lowered before a file shrinks, and raised after it grows.
func (d *Dir) renameFile(name string, from Owner) error {
	old, err := (&Dir{config: Config{Path: d.config.Path, Cluster: from.Cluster, ID: from.ID}}).read(name)
	if err != nil {
		return err
	}
	defer old.Close()
	head := appendRecord(appendFileHeader(nil), kindOwner, d.ownerRecord())
	growth := int64(len(head)) - old.at
	if err := d.shiftWatermark(name, min(growth, 0)); err != nil {
		return err
	}
	if err := d.replaceHeader(name, head, old); err != nil {
		return err
	}
	return d.shiftWatermark(name, max(growth, 0))
}

// replaceHeader replaces a file with head and the unread part of old. Damage in that part stays as it is.
func (d *Dir) replaceHeader(name string, head []byte, old *file) error {
	info, err := old.f.Stat()
	if err != nil {
		return err
	}
	path := d.path(name)
	if err := ignoreMissing(os.Remove(path + tempSuffix)); err != nil {
		return err
	}
	f, err := createLike(path+tempSuffix, info, info.Mode().Perm())
	if err != nil {
		return err
	}
	_, err = f.Write(head)
	if err == nil {
		_, err = io.Copy(f, io.NewSectionReader(old.f, old.at, old.size-old.at))
	}
	return d.commitFile(f, path, cmp.Or(err, d.config.Sync(f)))
}

// createLike creates a file that belongs to the user and group of another, so that root may rename the directory of a service.
func createLike(path string, like os.FileInfo, mode os.FileMode) (*os.File, error) {
	f, err := os.OpenFile(path, os.O_RDWR|os.O_CREATE|os.O_EXCL, mode)
	if err != nil {
		return nil, err
	}
	if err := chownLike(f, like); err != nil {
		return nil, errors.Join(err, f.Close(), os.Remove(path))
	}
	return f, nil
}

// shiftWatermark changes the watermark, a segment's recorded minimum size, by some bytes, if it refers to the named file.
func (d *Dir) shiftWatermark(name string, by int64) error {
	m, marked := d.readWatermark()
	if !marked || by == 0 || m.atLeast == 0 || name != segmentName(m.segment) {
		return nil
	}
	m.atLeast = uint64(max(int64(m.atLeast)+by, 0))
	return cmp.Or(d.setWatermark(m), d.config.Sync(d.lock))
}
