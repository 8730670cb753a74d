package test

import (
	"os"
	"testing"

	"github.com/tokenring/tokenring/test/harness"
)

// One reachable call of text/template or html/template makes the linker keep all exported methods of all packages.
// Cobra's Set*Template methods lead to such a call, and so does gRPC without the build tag grpcnotrace.
func TestBinarySize(t *testing.T) {
	const limit = 30_000_000
	info, err := os.Stat(harness.Binary(t))
	if err != nil {
		t.Fatal(err)
	}
	if info.Size() > limit {
		t.Errorf("the binary has %d bytes, want at most %d: check that it has the build tags of the Makefile and uses no template",
			info.Size(), limit)
	}
}
