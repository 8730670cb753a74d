package repository

import (
	"go/ast"
	"go/doc"
	"go/parser"
	"go/token"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"github.com/tokenring/tokenring/test/support/repo"
)

// Every package that another module can import says whether it is meant for users. Those that are have an example that runs, and
// the others say where to start instead.
func TestPackageCommentsGuideUsers(t *testing.T) {
	supported := []string{"node/limits", "transport/client", "transport/embedded"}
	packages := importablePackages(t, repo.Path())
	for _, dir := range supported {
		if packages[dir] == nil {
			t.Errorf("package %s was not found", dir)
		}
	}
	for dir, p := range packages {
		_, stability, _ := strings.Cut(strings.Join(strings.Fields(p.Doc), " "), "Stability: ")
		if !slices.Contains(supported, dir) {
			if !strings.Contains(stability, "building block") || !strings.Contains(stability, "transport/client]") {
				t.Errorf("%s has the stability %q, want a building block that points to transport/client", dir, stability)
			}
			continue
		}
		if !strings.Contains(stability, "supported Go API") {
			t.Errorf("%s has the stability %q, want the supported Go API", dir, stability)
		}
		if !slices.ContainsFunc(p.Examples, func(e *doc.Example) bool { return e.Output != "" }) {
			t.Errorf("%s has no package example with output", dir)
		}
	}
}

// importablePackages returns the documentation of the public packages by their directory.
func importablePackages(t *testing.T, root string) map[string]*doc.Package {
	private := []string{".git", "bin", "cmd", "docs", "internal", "node_modules", "test", "testdata"}
	set := token.NewFileSet()
	files := map[string][]*ast.File{}
	err := fs.WalkDir(os.DirFS(root), ".", func(path string, entry fs.DirEntry, err error) error {
		switch {
		case err != nil:
			return err
		case entry.IsDir() && slices.Contains(private, entry.Name()):
			return fs.SkipDir
		case !strings.HasSuffix(path, ".go"):
			return nil
		}
		file, err := parser.ParseFile(set, filepath.Join(root, path), nil, parser.ParseComments)
		files[filepath.Dir(path)] = append(files[filepath.Dir(path)], file)
		return err
	})
	if err != nil {
		t.Fatal(err)
	}
	packages := map[string]*doc.Package{}
	for dir, parsed := range files {
		packages[dir], err = doc.NewFromFiles(set, parsed, dir)
		if err != nil {
			t.Fatal(err)
		}
	}
	return packages
}
