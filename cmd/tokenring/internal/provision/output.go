package provision

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
)

const (
	publicMode fs.FileMode = 0o644
	secretMode fs.FileMode = 0o600
	dirMode    fs.FileMode = 0o700
)

// A file is one file to create.
type file struct {
	path string // below the output directory
	data []byte
	mode fs.FileMode
}

// writeAll creates all files or none, in their order, with the directories that they need. It never replaces a file.
func writeAll(ctx context.Context, dir string, files []file) error {
	var w writer
	for _, f := range files {
		err := context.Cause(ctx)
		if err == nil {
			err = w.create(filepath.Join(dir, f.path), f.data, f.mode)
		}
		if err == nil {
			continue
		}
		if left := w.undo(); left != nil {
			return fmt.Errorf("%w, and not all new files could be removed: %w", err, left)
		}
		return fmt.Errorf("%w: nothing was written", err)
	}
	return nil
}

// A writer remembers the paths that it has created.
type writer struct{ created []string }

func (w *writer) create(path string, data []byte, mode fs.FileMode) error {
	if err := w.makeDir(filepath.Dir(path)); err != nil {
		return err
	}
	f, err := os.OpenFile(path, os.O_WRONLY|os.O_CREATE|os.O_EXCL, mode)
	if err != nil {
		return err
	}
	w.created = append(w.created, path)
	_, err = f.Write(data)
	return errors.Join(err, f.Chmod(mode), f.Sync(), f.Close()) // Chmod undoes the umask
}

func (w *writer) makeDir(path string) error {
	if _, err := os.Stat(path); !errors.Is(err, fs.ErrNotExist) || filepath.Dir(path) == path {
		return err
	}
	if err := w.makeDir(filepath.Dir(path)); err != nil {
		return err
	}
	if err := os.Mkdir(path, dirMode); err != nil {
		return err
	}
	w.created = append(w.created, path)
	return os.Chmod(path, dirMode)
}

func (w *writer) undo() (err error) {
	for _, path := range slices.Backward(w.created) {
		err = errors.Join(err, os.Remove(path))
	}
	return err
}
