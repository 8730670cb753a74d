package repository

import (
	"errors"
	"io/fs"
	"os"
	"regexp"
	"strings"
	"testing"
)

// The pages for contributors name only paths that exist, and only functions that the named files have.
func TestContributorPagesMatchTheCode(t *testing.T) {
	paths := regexp.MustCompile("`((?:bucket|cmd|node|proto|redisstore|test|transport)/[\\w/.]+)`")
	names := regexp.MustCompile("`(?:\\w+\\.)?(\\w+)`")
	for _, page := range []string{"docs/internals/architecture.md", "CONTRIBUTING.md"} {
		text, err := os.ReadFile("../../" + page)
		if err != nil {
			t.Fatal(err)
		}
		for line := range strings.Lines(string(text)) {
			var source []byte
			for _, path := range paths.FindAllStringSubmatch(line, -1) {
				content, err := os.ReadFile("../../" + path[1])
				if errors.Is(err, fs.ErrNotExist) {
					t.Errorf("%s names %s, which does not exist", page, path[1])
				}
				source = append(source, content...)
			}
			_, role, _ := strings.Cut(line, ".go` | ") // a row of the request path
			for _, name := range names.FindAllStringSubmatch(role, -1) {
				if !regexp.MustCompile(`func (\(.*\) )?` + name[1] + `\(`).Match(source) {
					t.Errorf("%s: no function %s in: %s", page, name[1], line)
				}
			}
		}
	}
}
