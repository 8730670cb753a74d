//go:build unix

package daemon

import (
	"os"
	"path/filepath"
	"syscall"
	"testing"
)

// The pipe has one writer, so a node that opened it again would never start.
func TestSettingsFromAPipe(t *testing.T) {
	t.Parallel()
	path := filepath.Join(t.TempDir(), "config.yaml")
	succeed(t, syscall.Mkfifo(path, 0o600))
	go func() { _ = os.WriteFile(path, []byte("zone: a\n"), 0o600) }() // the node does not start if this fails
	n := runNode(t, "--config", path)
	n.reloads <- syscall.SIGHUP
	n.awaitLog("reload finished")
}
