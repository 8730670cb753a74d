//go:build linux

package cluster

import (
	"os"
	"strings"
	"testing"

	pages "github.com/tokenring/tokenring/test/internal/manual"
	"github.com/tokenring/tokenring/test/support/repo"
)

// vendorRecipe returns the recipe's code blocks.
func vendorRecipe(t *testing.T) (blocks []string) {
	for _, b := range pages.Blocks(t, repo.Path("docs/vendors.md")) {
		if b.Heading == "Workers under a vendor's two limits" {
			blocks = append(blocks, b.Text)
		}
	}
	if len(blocks) != 2 {
		t.Fatalf("the recipe has %d code blocks, expected the limits and an excerpt", len(blocks))
	}
	return blocks
}

// The code on the page is that of the program which the tests run.
func TestRecipeQuotesItsWorker(t *testing.T) {
	source, err := os.ReadFile(repo.Path("docs/recipes/worker.py"))
	if err != nil {
		t.Fatal(err)
	}
	for line := range strings.Lines(vendorRecipe(t)[1]) {
		if !strings.Contains(string(source), " "+line) {
			t.Errorf("worker.py lacks the line %q", line)
		}
	}
}
