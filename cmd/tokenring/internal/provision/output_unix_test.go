//go:build unix

package provision

import (
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"syscall"
	"testing"
)

func TestModesIgnoreUmask(t *testing.T) {
	for _, umask := range []int{0, 0o777} {
		t.Chdir(t.TempDir())
		before := syscall.Umask(umask)
		_, err := Run(t.Context(), request("a"))
		syscall.Umask(before)
		must(t, err)
		for path := range tree(t) {
			info, err := os.Stat(path)
			must(t, err)
			want := fs.FileMode(0o644)
			switch {
			case path == ".":
				continue
			case info.IsDir():
				want = 0o700
			case filepath.Ext(path) == ".key", slices.Contains([]string{"gossip.keys", "tokens.yaml", "token", "admin-token"}, info.Name()):
				want = 0o600
			}
			if info.Mode().Perm() != want {
				t.Errorf("umask %o: %s has mode %v, want %v", umask, path, info.Mode(), want)
			}
		}
	}
}
