// Package repository tests the repository itself: its scripts, its documentation and what the binary links.
package repository

import (
	"bytes"
	"os"
	"testing"

	"github.com/tokenring/tokenring/test/support/harness"
)

func TestMain(m *testing.M) { harness.Main(m) }

// A template can call any method by its name. So if the binary can execute one, the linker keeps all exported methods of all
// packages, which adds 15 MB. Libraries import the template packages in any case, but the linker drops their interpreter.
func TestBinaryLinksNoTemplates(t *testing.T) {
	binary, err := os.ReadFile(harness.Binary(t))
	if err != nil {
		t.Fatal(err)
	}
	if !bytes.Contains(binary, []byte("net/http.(*Server).Serve")) {
		t.Fatal("the binary has no names of functions, so this test cannot tell what it links")
	}
	if bytes.Contains(binary, []byte("text/template.(*Template).execute")) { // html/template calls it too
		t.Error("the binary executes text/template or html/template: look for a call of Execute, also in a new dependency, of Cobra's Set*Template methods, " +
			"or for a build without the flags of cmd/tokenring/packaging/flags.sh")
	}
}
