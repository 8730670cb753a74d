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

// A move renames a path below the output directory.
type move struct{ from, to string }

// writeAll makes the moves and creates all files, or does nothing. It takes them in their order, with the directories that they need. It never replaces a file.
func writeAll(ctx context.Context, dir string, files []file, moves ...move) error {
	var w writer
	err := w.writeAll(ctx, dir, files, moves)
	if err == nil {
		return nil
	}
	if left := w.undo(); left != nil {
		return fmt.Errorf("%w, and not all new files could be removed: %w", err, left)
	}
	return fmt.Errorf("%w: nothing was written", err)
}

// A writer remembers how to undo what it has done.
type writer struct{ undos []func() error }

func (w *writer) writeAll(ctx context.Context, dir string, files []file, moves []move) error {
	for _, m := range moves {
		from, to := filepath.Join(dir, m.from), filepath.Join(dir, m.to)
		if err := w.makeDir(filepath.Dir(to)); err != nil {
			return err
		}
		if err := os.Rename(from, to); err != nil {
			return err
		}
		w.undos = append(w.undos, func() error { return os.Rename(to, from) })
	}
	for _, f := range files {
		if err := context.Cause(ctx); err != nil {
			return err
		}
		if err := w.create(filepath.Join(dir, f.path), f.data, f.mode); err != nil {
			return err
		}
	}
	return nil
}

func (w *writer) created(path string) {
	w.undos = append(w.undos, func() error { return os.Remove(path) })
}

func (w *writer) create(path string, data []byte, mode fs.FileMode) error {
	if err := w.makeDir(filepath.Dir(path)); err != nil {
		return err
	}
	f, err := os.OpenFile(path, os.O_WRONLY|os.O_CREATE|os.O_EXCL, mode)
	if err != nil {
		return err
	}
	w.created(path)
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
	w.created(path)
	return os.Chmod(path, dirMode)
}

func (w *writer) undo() (err error) {
	for _, undo := range slices.Backward(w.undos) {
		err = errors.Join(err, undo())
	}
	return err
}
