// Package repo finds the files of the repository, so that a test does not depend on the depth of its directory.
package repo

import (
	"os"
	"path/filepath"
)

// root is found at startup, before a test can change the working directory. Some suites have their own go.mod, so that
// file does not mark the root. In a child process that runs outside the repository, root is "/".
var root = func() string {
	dir, _ := os.Getwd()
	for ; dir != filepath.Dir(dir); dir = filepath.Dir(dir) {
		if _, err := os.Stat(filepath.Join(dir, "cmd/tokenring/version.txt")); err == nil {
			break
		}
	}
	return dir
}()

// Path joins its arguments to the absolute path of the repository.
func Path(elem ...string) string { return filepath.Join(root, filepath.Join(elem...)) }
