//go:build linux

package gateways

import (
	"bufio"
	"io"
	"maps"
	"net"
	"net/http"
	"regexp"
	"strings"
	"testing"
	"time"

	"github.com/tokenring/tokenring/test/internal/manual"
	"github.com/tokenring/tokenring/test/support/harness"
	"github.com/tokenring/tokenring/test/support/repo"
)

// recipes lists each heading of docs/recipes.md that has code blocks, with the number of blocks that its test
// runs. To add a recipe, write its section, add it here, and write a test that calls examples.
var recipes = map[string]int{
	"Limits per route and method":         1,
	"nginx":                               3,
	"Caddy":                               2,
	"Login protection":                    4,
	"Growing lockouts":                    1,
	"Workers under a vendor's rate":       1,
	"Wait in a shell script":              1,
	"Wait at a gateway":                   1,
	"Workers under a vendor's two limits": 2, // test/e2e/cluster
	"Priorities":                          1,
	"SaaS plans":                          7,
	"Quota notices":                       1,
	"LLM budget":                          1,
	"Middleware":                          3,
}

// recipeBlocks returns the code blocks of docs/recipes.md by the heading above them.
func recipeBlocks(t *testing.T) map[string][]string { return pageBlocks(t, "recipes.md") }

func pageBlocks(t *testing.T, name string) map[string][]string {
	t.Helper()
	blocks := map[string][]string{}
	for _, b := range manual.Blocks(t, repo.Path("docs", name)) {
		blocks[b.Heading] = append(blocks[b.Heading], b.Text)
	}
	return blocks
}

// examples returns the code blocks under a heading of docs/recipes.md.
func examples(t *testing.T, heading string) []string {
	t.Helper()
	blocks := recipeBlocks(t)[heading]
	if len(blocks) == 0 || len(blocks) != recipes[heading] {
		t.Fatalf("docs/recipes.md has %d code blocks under %q, and the tests run %d", len(blocks), heading, recipes[heading])
	}
	return blocks
}

// program returns a file in docs/recipes, which the page must link to.
func program(t *testing.T, name string) string {
	t.Helper()
	if !strings.Contains(readDoc(t, "recipes.md"), "](recipes/"+name+")") {
		t.Fatalf("docs/recipes.md has no link to recipes/%s", name)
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
	for heading := range recipeBlocks(t) {
		examples(t, heading)
	}
}

// In the recipes that quote the example application, each block of Python or YAML is a part of the file that was last linked above it.
func TestRecipesQuoteTheExample(t *testing.T) {
	linkOrExcerpt := regexp.MustCompile(`(?s)\]\((example/[\w.]+)\)|` + "```(?:python|yaml)\n(?:limits:\n)?(.*?)```")
	for heading, expected := range map[string]int{"Login protection": 2, "SaaS plans": 1, "Middleware": 3} {
		_, section, _ := strings.Cut(readDoc(t, "recipes.md"), "\n## "+heading+"\n")
		section, _, _ = strings.Cut(section, "\n## ")
		file, excerpts := "", 0
		for _, found := range linkOrExcerpt.FindAllStringSubmatch(section, -1) {
			link, excerpt := found[1], found[2]
			if link != "" {
				file = link
				continue
			}
			excerpts++
			if file == "" || !strings.Contains(readDoc(t, file), "\n"+excerpt) {
				t.Errorf("%s: this is not in the file that is linked above it, %q:\n%s", heading, file, excerpt)
			}
		}
		if excerpts != expected {
			t.Errorf("%s has %d excerpts, expected %d", heading, excerpts, expected)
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

// These tests put the code of docs/clients.md between what it leaves to the reader, and run it against a node.

const (
	guide       = "clients.md"
	skipping    = "Skip static files and health checks"
	guideLimits = "limits: [{name: api, rate: 1/h, burst: 2}, {name: default, rate: 1/h, burst: 2}]"
)

func TestEveryBlockOfTheGuideIsTested(t *testing.T) {
	tested := map[string]int{
		"First check": 2, "Limit a route": 4, skipping: 4, "Count only some responses": 1, "Slots": 1, "Test without a node": 2,
		"Verify the limit": 1, "Go client": 2, "Embedded node": 1,
		"Production": 4, // test/e2e/manual
	}
	page := pageBlocks(t, guide)
	if !maps.EqualFunc(page, tested, func(blocks []string, n int) bool { return len(blocks) == n }) {
		t.Errorf("the tests run %v, and the page has %q", tested, page)
	}
}
