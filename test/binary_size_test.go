package test

import (
	"os"
	"os/exec"
	"path/filepath"
	"testing"
)

// One reachable call of text/template or html/template makes the linker keep all exported methods of all packages.
// Cobra's Set*Template methods lead to such a call, and so does gRPC without the build tag grpcnotrace.
func TestBinarySize(t *testing.T) {
	const limit = 30_000_000
	path := os.Getenv("TEST_BINARY") // make builds it with the flags of bin/tokenring
	if path == "" {
		path = filepath.Join(t.TempDir(), "tokenring")
		build := exec.CommandContext(t.Context(), "go", "build", "-tags=grpcnotrace", "-ldflags=-s -w", "-o", path, "../cmd/tokenring")
		if out, err := build.CombinedOutput(); err != nil {
			t.Fatalf("build tokenring: %v\n%s", err, out)
		}
	}
	info, err := os.Stat(path)
	if err != nil {
		t.Fatal(err)
	}
	if info.Size() > limit {
		t.Errorf("the binary has %d bytes, want at most %d: check that it is built with -tags=grpcnotrace and uses no template",
			info.Size(), limit)
	}
}
