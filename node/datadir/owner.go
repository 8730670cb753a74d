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
	files, err := os.ReadDir(path)
	if err != nil {
		return Owner{}, err
	}
	nobody := &Dir{config: Config{Path: path}}
	for _, f := range files {
		if !f.Type().IsRegular() || strings.Contains(f.Name(), ".") {
			continue
		}
		err := nobody.check(f.Name())
		if foreign, ok := errors.AsType[*ForeignError](err); ok {
			return Owner{foreign.Cluster, foreign.ID}, nil
		} else if errors.Is(err, fs.ErrPermission) {
			return Owner{}, err
		}
	}
	return Owner{}, fmt.Errorf("find a file that a node has written in %s: %w", path, fs.ErrNotExist)
}
