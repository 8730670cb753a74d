package harness

import (
	"fmt"
	"os"
	"path/filepath"
	"sync"
	"testing"

	"github.com/tokenring/tokenring/test/support/released"
)

// building is held while a release is built, so that parallel tests do not build it twice.
var building sync.Mutex

// Released returns the path of the program of a released commit, built from the history of the repository. Beside the
// binary that make has built, it is kept for other test processes.
func Released(tb testing.TB, commit string) string {
	tb.Helper()
	path := filepath.Join(filepath.Dir(Binary(tb)), "tokenring-"+commit)
	building.Lock()
	defer building.Unlock()
	if _, err := os.Stat(path); err == nil {
		return path
	}
	// Another process may build it at the same time, and must never see half a file.
	unfinished := fmt.Sprint(path, ".", os.Getpid())
	if err := compile(released.Source(tb, commit), unfinished); err != nil {
		tb.Fatal(err)
	}
	if err := os.Rename(unfinished, path); err != nil {
		tb.Fatal(err)
	}
	return path
}
