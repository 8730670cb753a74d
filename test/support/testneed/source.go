package testneed

import (
	"io/fs"
	"os"
	"testing"
)

// Source is for a test that reads the source below a directory through another program, such as go list. go test notices only
// what the test opens itself, and would otherwise keep a cached result after the source has changed.
func Source(tb testing.TB, dir string) {
	tb.Helper()
	// For each directory that is opened, the cache records the size and the time of all entries.
	err := fs.WalkDir(os.DirFS(dir), ".", func(path string, entry fs.DirEntry, err error) error {
		if err == nil && entry.IsDir() && (path == ".git" || path == "bin") {
			return fs.SkipDir
		}
		return err
	})
	if err != nil {
		tb.Fatalf("list the source in %s: %v", dir, err)
	}
}
