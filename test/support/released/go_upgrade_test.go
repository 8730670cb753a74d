//go:build long

package released

import (
	"go/types"
	"slices"
	"strings"
	"testing"

	"golang.org/x/exp/apidiff"
	"golang.org/x/tools/go/packages"

	"github.com/tokenring/tokenring/test/support/repo"
)

const path = "github.com/tokenring/tokenring/"

// first are the packages that the first release offered. Later ones offer every importable package outside test/.
var first = []string{"transport/client", "transport/identity", "bucket", "ring", "redisstore", "proto/tokenring/v1"}

// newestProtocol has both names of the constant that is defined as the newest version of the peer protocol.
var newestProtocol = []string{path + "node/members.MaxProtocol", path + "node/protocol.Max"}

// A program that was written against a release compiles with today's packages.
func TestReleasedGo(t *testing.T) {
	today := exported(t, repo.Path(), importable(t, repo.Path()))
	for i, commit := range Commits(t) {
		source, names := Source(t, commit), first
		if i > 0 {
			names = importable(t, source)
		}
		t.Logf("%s: %d packages", commit, len(names))
		for name, before := range exported(t, source, names) {
			if today[name] == nil {
				t.Errorf("package %s of %s is gone", name, commit)
				continue
			}
			for _, change := range apidiff.Changes(before, today[name]).Changes {
				constant, _, _ := strings.Cut(change.Message, ": value changed")
				rises := slices.Contains(newestProtocol, name+"."+constant)
				if !change.Compatible && !rises {
					t.Errorf("package %s breaks programs that were written against %s: %s", name, commit, change.Message)
				}
			}
		}
	}
}

// importable returns the packages of a source tree that other modules can import, except those below test/.
func importable(t *testing.T, dir string) (names []string) {
	t.Helper()
	all, err := packages.Load(&packages.Config{Mode: packages.NeedName, Dir: dir}, "./...")
	if err != nil {
		t.Fatal(err)
	}
	for _, p := range all {
		name := strings.TrimPrefix(p.PkgPath, path)
		if parts := strings.Split(name, "/"); p.Name != "main" && parts[0] != "test" && !slices.Contains(parts, "internal") {
			names = append(names, name)
		}
	}
	if !slices.Contains(names, "transport/embedded") || !slices.Contains(names, "node/limits") {
		t.Fatalf("found only %v in %s", names, dir)
	}
	return names
}

// exported loads the packages from a source tree.
func exported(t *testing.T, dir string, names []string) map[string]*types.Package {
	t.Helper()
	var patterns []string
	for _, name := range names {
		patterns = append(patterns, path+name)
	}
	loaded, err := packages.Load(&packages.Config{Mode: packages.NeedName | packages.NeedTypes | packages.NeedImports | packages.NeedExportFile, Dir: dir}, patterns...)
	if err != nil {
		t.Fatal(err)
	}
	all := map[string]*types.Package{}
	for _, p := range loaded {
		for _, err := range p.Errors {
			t.Errorf("load %s: %v", p.PkgPath, err)
		}
		all[p.PkgPath] = p.Types
	}
	if len(all) != len(names) || t.Failed() {
		t.Fatalf("%d packages were loaded from %s, want %d", len(all), dir, len(names))
	}
	return all
}
