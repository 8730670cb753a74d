package harness

import (
	"sync"
	"testing"

	"github.com/tokenring/tokenring/test/released"
)

// built has the paths of the released programs that this process has built, by commit.
var built sync.Map

// Released returns the path of the program of a released commit, built from the history of the repository.
func Released(tb testing.TB, commit string) string {
	tb.Helper()
	if path, ok := built.Load(commit); ok {
		return path.(string)
	}
	if _, err := prepare(); err != nil {
		tb.Fatal(err)
	}
	path, err := compile(released.Source(tb, commit), "tokenring-"+commit)
	if err != nil {
		tb.Fatal(err)
	}
	built.Store(commit, path)
	return path
}
