package repository

import (
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"
)

// manual returns the README and the pages under docs, by their paths from the top of the repository.
func manual(t *testing.T) map[string]string {
	t.Helper()
	paths, err := filepath.Glob("../../docs/*.md")
	if err != nil {
		t.Fatal(err)
	}
	folders, err := filepath.Glob("../../docs/*/*.md")
	if err != nil {
		t.Fatal(err)
	}
	pages := map[string]string{}
	for _, path := range slices.Concat(paths, folders, []string{"../../README.md", "../../CONTRIBUTING.md", "../../SECURITY.md"}) {
		text, err := os.ReadFile(path)
		if err != nil {
			t.Fatal(err)
		}
		pages[strings.TrimPrefix(path, "../../")] = string(text)
	}
	return pages
}

// The tests that the manual names for what it promises are there.
func TestManualNamesTests(t *testing.T) {
	out, err := exec.CommandContext(t.Context(), "grep", "-rhoE", "--include=*_test.go", "^func Test[A-Za-z]+", "../..").Output()
	if err != nil {
		t.Fatal(err)
	}
	named := 0
	for path, page := range manual(t) {
		for _, name := range regexp.MustCompile("`(Test[A-Za-z]+)").FindAllStringSubmatch(page, -1) {
			named++
			if !strings.Contains(string(out), "func "+name[1]) {
				t.Errorf("%s names %s, which is not there", path, name[1])
			}
		}
	}
	if named < 10 {
		t.Errorf("the manual names %d tests", named)
	}
}

var (
	links    = regexp.MustCompile(`\]\(([^)\s]*)\)`)
	headings = regexp.MustCompile(`(?m)^#+ (.*)$`)
	unlinked = regexp.MustCompile(`[^a-z0-9 _-]`) // what a heading's anchor leaves out
)

// Links within the manual lead to a page or file that is there, and to a heading that it has.
func TestManualLinks(t *testing.T) {
	pages, followed := manual(t), 0
	for path, page := range pages {
		for _, link := range links.FindAllStringSubmatch(page, -1) {
			if strings.Contains(link[1], "://") {
				continue
			}
			followed++
			file, anchor, _ := strings.Cut(link[1], "#")
			target := filepath.Join(filepath.Dir(path), file)
			if file == "" {
				target = path
			}
			if _, err := os.Stat(filepath.Join("../..", target)); err != nil {
				t.Errorf("%s: %s leads nowhere: %v", path, link[1], err)
			}
			has := anchor == ""
			for _, h := range headings.FindAllStringSubmatch(pages[target], -1) {
				has = has || strings.ReplaceAll(unlinked.ReplaceAllString(strings.ToLower(h[1]), ""), " ", "-") == anchor
			}
			if !has {
				t.Errorf("%s: %s has no heading %s", path, target, anchor)
			}
		}
	}
	if followed < 20 {
		t.Errorf("the manual has %d links", followed)
	}
}

// Source files that the manual names are there.
func TestManualNamesFiles(t *testing.T) {
	source := regexp.MustCompile("`([\\w./-]+/[\\w.-]+\\.(?:go|sh|cfg|conf|proto|yml))`")
	named := 0
	for path, page := range manual(t) {
		for _, file := range source.FindAllStringSubmatch(page, -1) {
			named++
			if _, err := os.Stat(filepath.Join("../..", file[1])); err != nil {
				t.Errorf("%s names a file that is not there: %v", path, err)
			}
		}
	}
	if named < 5 {
		t.Errorf("the manual names %d files", named)
	}
}
