//go:build unix

package daemon

import (
	"log/slog"
	"os"
	"path/filepath"
	"syscall"
	"testing"
	"time"

	"github.com/prometheus/client_golang/prometheus"

	"github.com/tokenring/tokenring/node/limits"
)

// If the limits file is replaced by a pipe, the watcher does not block. So the node can end, and a later file
// is read.
func TestWatcherDoesNotWaitForAPipe(t *testing.T) {
	path := filepath.Join(t.TempDir(), "limits.yaml")
	var used []*limits.Set
	f := &limitsReader{
		path: path, reloads: newReloads(prometheus.NewRegistry()), log: slog.New(slog.DiscardHandler),
		parse: func(data []byte) (*limits.Set, error) { return limits.Parse(data, limits.Allow) },
		apply: func(s *limits.Set) error { used = append(used, s); return nil },
	}
	w := f.watch(sumOf())
	look := func() {
		t.Helper()
		looked := make(chan struct{})
		go func() {
			w.look()
			w.look()
			close(looked)
		}()
		select {
		case <-looked:
		case <-time.After(time.Minute):
			t.Fatal("the watcher waits")
		}
	}
	if err := syscall.Mkfifo(path, 0o600); err != nil {
		t.Fatal(err)
	}
	look()
	if w.failed == "" {
		t.Error("a pipe is taken for a limits file")
	}
	if err := os.Remove(path); err != nil {
		t.Fatal(err)
	}
	if err := os.WriteFile(path, []byte("limits: [{name: api, rate: 1/s}]"), 0o600); err != nil {
		t.Fatal(err)
	}
	if look(); len(used) != 1 || used[0].Resolve("api", "k") == nil {
		t.Errorf("%d sets are used, want that of the file", len(used))
	}
}
