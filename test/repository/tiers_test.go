package repository

import (
	"io/fs"
	"os"
	"path"
	"regexp"
	"strings"
	"testing"
)

// make compiles a tier by its build tag, and selects it by file names. If the two disagree, a test may never run.
func TestFileNamesMatchTiers(t *testing.T) {
	tags := map[string]string{"long": "_long_|_upgrade_|^upgrade/", "chaos": "_chaos_", "speed": "_speed_", "current": "_current_"}
	matches := func(pattern, text string) bool { return regexp.MustCompile(pattern).MatchString(text) }
	tree := os.DirFS("..")
	err := fs.WalkDir(tree, ".", func(name string, _ fs.DirEntry, err error) error {
		if err != nil || !strings.HasSuffix(name, "_test.go") || path.Base(name) == "main_test.go" || path.Dir(name) == "simulation" {
			return err
		}
		source, err := fs.ReadFile(tree, name)
		header, _, _ := strings.Cut(string(source), "\nfunc ")
		for tag, names := range tags {
			if matches(`(?m)^//go:build (.* && )?`+tag+`\b`, header) != matches(names, name) {
				t.Errorf("test/%s needs both the build tag %s and a path that matches %s, or neither", name, tag, names)
			}
		}
		if strings.Contains(header, `/support/long"`) {
			t.Errorf("test/%s imports package long, but system tests run without -short: use the build tag", name)
		}
		boundsSpeed := strings.Contains(header, `/internal/speed"`) && strings.Contains(string(source), "\nfunc Test")
		if boundsSpeed && !matches("_(timed|speed|chaos)_", name) {
			t.Errorf("test/%s needs _timed_ in its name, or make speed does not assert its bounds", name)
		}
		return err
	})
	if err != nil {
		t.Fatal(err)
	}
}
