package datadir

import (
	"errors"
	"fmt"
	"io/fs"
	"os"
	"strings"
)

// An Owner is the node to which a directory belongs.
type Owner struct{ Cluster, ID string }

// OwnerOf returns the owner of the directory at a path. It takes no lock and changes nothing. If no node has written to the
// directory, the error matches [fs.ErrNotExist].
func OwnerOf(path string) (Owner, error) {
	nobody := &Dir{config: Config{Path: path}}
	names, err := nobody.snapshotAndLogNames()
	if err != nil {
		return Owner{}, err
	}
	for _, name := range names {
		err := nobody.checkHeader(name)
		if foreign, ok := errors.AsType[*ForeignError](err); ok {
			return Owner{foreign.Cluster, foreign.ID}, nil
		} else if errors.Is(err, fs.ErrPermission) {
			return Owner{}, err
		}
	}
	return Owner{}, fmt.Errorf("find a file that a node has written in %s: %w", path, fs.ErrNotExist)
}

// snapshotAndLogNames returns the files that may be the snapshot or a log. It follows symbolic links, as a node does.
func (d *Dir) snapshotAndLogNames() (names []string, err error) {
	files, err := os.ReadDir(d.config.Path)
	for _, f := range files {
		if info, err := os.Stat(d.path(f.Name())); err == nil && info.Mode().IsRegular() && !strings.Contains(f.Name(), ".") {
			names = append(names, f.Name())
		}
	}
	return names, err
}
