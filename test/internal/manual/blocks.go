// Package manual reads the code blocks of the manual, and runs their commands as they are written.
package manual

import (
	"os"
	"regexp"
	"strings"
	"testing"
)

// A Block is a fenced code block, with the heading above it.
type Block struct{ Heading, Language, Text string }

var headingOrBlock = regexp.MustCompile("(?ms)^#+ ([^\n]*)$|^```([^\n]*)\n(.*?)^```$")

// Blocks returns the code blocks of a page.
func Blocks(tb testing.TB, path string) (blocks []Block) {
	tb.Helper()
	page, err := os.ReadFile(path)
	if err != nil {
		tb.Fatal(err)
	}
	heading := ""
	for _, m := range headingOrBlock.FindAllStringSubmatch(string(page), -1) {
		if m[1] != "" {
			heading = m[1]
		} else {
			blocks = append(blocks, Block{heading, m[2], m[3]})
		}
	}
	return blocks
}

// Command returns the first line in a code block of the page that begins with a text.
func Command(tb testing.TB, path, start string) string {
	tb.Helper()
	for _, b := range Blocks(tb, path) {
		for line := range strings.Lines(b.Text) {
			if strings.HasPrefix(line, start) {
				return line
			}
		}
	}
	tb.Fatalf("%s has no command that begins with %q", path, start)
	return ""
}
