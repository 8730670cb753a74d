//go:build long

package harness_test

import (
	"os/exec"
	"testing"

	"github.com/tokenring/tokenring/test/support/harness"
	"github.com/tokenring/tokenring/test/support/released"
)

// make runs this test before those in network namespaces, which could not download the modules of a release.
// It builds all releases, since the test of a feature may name the last one without it.
func TestReleasesBuild(t *testing.T) {
	for _, commit := range released.All(t) {
		if out, err := exec.Command(harness.Released(t, commit), "version").CombinedOutput(); err != nil {
			t.Errorf("run %s: %v: %s", commit, err, out)
		}
	}
	harness.New(t, harness.Config{Unsteady: true}) // builds the binary with a patched clock, which takes minutes the first time
}
