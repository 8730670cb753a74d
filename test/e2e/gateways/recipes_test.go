//go:build linux

package gateways

import (
	"bufio"
	"io"
	"maps"
	"net"
	"net/http"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/tokenring/tokenring/test/internal/manual"
	"github.com/tokenring/tokenring/test/support/harness"
	"github.com/tokenring/tokenring/test/support/repo"
)

// recipes lists the headings of the task guides that have code blocks, with their page and the number of blocks that a test runs.
var recipes = map[string]struct {
	page   string
	blocks int
}{
	"Limits per route and method":         {"gateways.md", 1},
	"Limit routes in nginx":               {"nginx.md", 3},
	"Limit routes in Caddy":               {"caddy.md", 2},
	"Define the login limits":             {"login.md", 1},
	"Limit the login route":               {"login.md", 3},
	"Verify the login":                    {"login.md", 1},
	"Unlock an account":                   {"login.md", 1},
	"Growing lockouts":                    {"login.md", 1},
	"Workers under a vendor's rate":       {"vendors.md", 1},
	"Wait in a shell script":              {"vendors.md", 1},
	"Wait at a gateway":                   {"vendors.md", 1},
	"Workers under a vendor's two limits": {"vendors.md", 2}, // test/e2e/cluster
	"Priorities":                          {"plans.md", 1},
	"Define the plans":                    {"billing.md", 1},
	"Bill a route":                        {"billing.md", 4},
	"Export the usage":                    {"billing.md", 2},
	"Change a plan":                       {"billing.md", 2},
	"Quota notices":                       {"billing.md", 1},
	"Bill without a client library":       {"billing.md", 1},
	"Give each user an LLM budget":        {"llm-budget.md", 1},
}

var (
	taskGuides     = []string{"login.md", "billing.md", "vendors.md", "llm-budget.md"}
	languageGuides = []string{"python.md", "nodejs.md", "go.md"}
)

// pageBlocks returns the code blocks of some pages by the heading above them, in the order of the pages.
func pageBlocks(t *testing.T, names ...string) map[string][]string {
	t.Helper()
	blocks := map[string][]string{}
	for _, name := range names {
		for _, b := range manual.Blocks(t, repo.Path("docs", name)) {
			blocks[b.Heading] = append(blocks[b.Heading], b.Text)
		}
	}
	return blocks
}

// examples returns the code blocks under a heading in recipes.
func examples(t *testing.T, heading string) []string {
	t.Helper()
	recipe, listed := recipes[heading]
	if !listed {
		t.Fatalf("no test runs the code under %q", heading)
	}
	blocks := pageBlocks(t, recipe.page)[heading]
	if len(blocks) != recipe.blocks {
		t.Fatalf("docs/%s has %d code blocks under %q, and the tests run %d", recipe.page, len(blocks), heading, recipe.blocks)
	}
	return blocks
}

// program returns a file in docs/recipes, which a guide must link to.
func program(t *testing.T, name string) string {
	t.Helper()
	links := func(page string) bool { return strings.Contains(readDoc(t, page), "](recipes/"+name+")") }
	if !slices.ContainsFunc(taskGuides, links) {
		t.Fatalf("no guide links to recipes/%s", name)
	}
	return readDoc(t, "recipes/"+name)
}

// inlineCode returns the first code span of a page that begins with a text.
func inlineCode(t *testing.T, page, start string) string {
	t.Helper()
	_, rest, found := strings.Cut(readDoc(t, page), "`"+start)
	if !found {
		t.Fatalf("docs/%s has no code that begins with %q", page, start)
	}
	rest, _, _ = strings.Cut(rest, "`")
	return start + rest
}

// replaced returns an example with a change, and ends the test if the example no longer has the text to change.
func replaced(t *testing.T, example, from, to string) string {
	t.Helper()
	if !strings.Contains(example, from) {
		t.Fatalf("the example has no %q:\n%s", from, example)
	}
	return strings.ReplaceAll(example, from, to)
}

func TestEveryRecipeIsTested(t *testing.T) {
	for heading := range pageBlocks(t, taskGuides...) {
		examples(t, heading)
	}
}

func TestRecipesQuoteTheExample(t *testing.T) {
	route := examples(t, "Bill a route")
	for file, excerpts := range map[string][]string{
		"limits.yaml": {examples(t, "Define the login limits")[0], examples(t, "Define the plans")[0]},
		"plans.py":    {route[0]},
		"app.py":      {examples(t, "Limit the login route")[1], route[1], route[2]},
	} {
		for _, excerpt := range excerpts {
			if !strings.Contains(readDoc(t, "example/"+file), "\n"+strings.TrimPrefix(excerpt, "limits:\n")) {
				t.Errorf("this is not in the example's %s:\n%s", file, excerpt)
			}
		}
	}
}

// sendRaw sends a request line and headers byte for byte, which net/http would normalize or refuse to send.
func sendRaw(t *testing.T, from, to, line string, headers ...string) harness.Reply {
	t.Helper()
	dialer := net.Dialer{LocalAddr: &net.TCPAddr{IP: net.ParseIP(from)}}
	conn, err := dialer.DialContext(t.Context(), "tcp", to)
	if err != nil {
		t.Fatal(err)
	}
	defer conn.Close()
	if err := conn.SetDeadline(time.Now().Add(2 * harness.Slow)); err != nil {
		t.Fatal(err)
	}
	head := append([]string{line + " HTTP/1.1", "Host: localhost", "Connection: close", "Content-Length: 0"}, headers...)
	if _, err := io.WriteString(conn, strings.Join(head, "\r\n")+"\r\n\r\n"); err != nil {
		t.Fatal(err)
	}
	resp, err := http.ReadResponse(bufio.NewReader(conn), nil)
	if err != nil {
		t.Fatalf("%s: %v", line, err)
	}
	defer resp.Body.Close()
	return harness.Reply{Status: resp.StatusCode, Header: resp.Header}
}

// These tests put the code of the language guides between what they leave to the reader, and run it against a node.

const (
	skipping    = "Skip static files and health checks"
	guideLimits = "limits: [{name: api, rate: 1/h, burst: 2}, {name: default, rate: 1/h, burst: 2}]"
)

func TestEveryBlockOfTheGuideIsTested(t *testing.T) {
	tested := map[string]int{
		"First check": 2, "Limit a route": 4, skipping: 4, "Shut down": 1, "Test without a node": 2,
		"Verify the limit": 3, "Limit all routes": 1, "Embedded node": 1,
		"Production": 6, "Install": 3, "Install without a clone": 1, // test/e2e/manual and test/e2e/dist
	}
	page := pageBlocks(t, languageGuides...)
	if !maps.EqualFunc(page, tested, func(blocks []string, n int) bool { return len(blocks) == n }) {
		t.Errorf("the tests run %v, and the page has %q", tested, page)
	}
}
