package repository

import (
	"fmt"
	"go/ast"
	"go/parser"
	"go/token"
	"go/types"
	"maps"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"github.com/tokenring/tokenring/test/support/released"
	"github.com/tokenring/tokenring/test/support/repo"
)

// Each exported name has to work for ever once it is released. No command updates the list, since each line is a decision.
func TestNewExportedNamesAreListed(t *testing.T) {
	const list = "test/repository/new_exported_names.txt"
	text, err := os.ReadFile(repo.Path(list))
	if err != nil {
		t.Fatal(err)
	}
	releases, listed := released.All(t), strings.Fields(string(text))
	old, now := buildingBlockNames(t, released.Source(t, releases[len(releases)-1])), buildingBlockNames(t, repo.Path())
	for name := range now {
		if !old[name] && !slices.Contains(listed, name) {
			t.Errorf("%s is new public API: unexport it, move it below an internal/, or add it to %s", name, list)
		}
	}
	for _, name := range listed {
		if old[name] || !now[name] {
			t.Errorf("%s is gone or released: remove it from %s", name, list)
		}
	}
	for name := range old { // TestReleasedGo does not look into internal packages
		if !now[name] {
			t.Errorf("%s is released, and has to stay", name)
		}
	}
}

func TestExportedNamesIncludeThoseOfInternalTypes(t *testing.T) {
	root := t.TempDir()
	for dir, source := range map[string]string{
		"a": `import "` + module + `a/internal/b"; type Alias = b.Book; type Outer struct{ b.Base }; func Pages() map[string][]*b.Page { return nil }`,
		"a/internal/b": `type Book struct{ Title, secret string }; func (*Book) Open() {}; type Base struct{}; func (Base) Promoted() {}
			type Page struct{ Next *Page }; type Hidden struct{ Field int }`,
	} {
		if err := os.MkdirAll(filepath.Join(root, dir), 0o755); err != nil {
			t.Fatal(err)
		}
		if err := os.WriteFile(filepath.Join(root, dir, "x.go"), []byte("package "+filepath.Base(dir)+";"+source), 0o644); err != nil {
			t.Fatal(err)
		}
	}
	got := strings.Join(slices.Sorted(maps.Keys(buildingBlockNames(t, root))), " ")
	if want := "a.Alias a.Alias.Open a.Alias.Title a.Outer a.Outer.Base a.Outer.Promoted a.Pages a/internal/b.Base.Promoted a/internal/b.Page.Next"; got != want {
		t.Errorf("got %s, want %s", got, want)
	}
}

const module = "github.com/tokenring/tokenring/"

// buildingBlockNames returns what a program can name through the importable packages that are not meant for users.
func buildingBlockNames(t *testing.T, root string) map[string]bool {
	forUsers := []string{"node/limits", "proto/tokenring/v1", "transport/client", "transport/embedded"}
	source, found := sourceTree{root, map[string]*types.Package{}}, api{map[string]bool{}, map[types.Type]bool{}}
	for dir := range importablePackages(t, root) {
		if slices.Contains(forUsers, dir) {
			continue
		}
		p, err := source.Import(module + dir)
		if err != nil {
			t.Fatal(err)
		}
		for _, name := range p.Scope().Names() {
			found.add(dir, p.Scope().Lookup(name))
		}
	}
	return found.names
}

type api struct {
	names    map[string]bool
	followed map[types.Type]bool
}

// add records an exported name, and the names that it leads to.
func (a api) add(parent string, o types.Object) {
	if !o.Exported() {
		return
	}
	a.names[parent+"."+o.Name()] = true
	if _, isType := o.(*types.TypeName); isType {
		a.addMembers(parent+"."+o.Name(), o.Type())
	} else {
		a.follow(o.Type())
	}
}

func (a api) addMembers(name string, typ types.Type) {
	for _, receiver := range []types.Type{typ, types.NewPointer(typ)} {
		for method := range types.NewMethodSet(receiver).Methods() {
			a.add(name, method.Obj())
		}
	}
	if fields, ok := typ.Underlying().(*types.Struct); ok {
		for field := range fields.Fields() {
			a.add(name, field)
		}
	}
	a.follow(typ.Underlying())
}

// follow records the members of the internal types in a type. A program cannot import those, but it can use their values.
func (a api) follow(typ types.Type) {
	switch typ := typ.(type) {
	case *types.Named:
		name := strings.TrimPrefix(typ.Origin().String(), module)
		if strings.Contains(name, "/internal/") && !a.followed[typ] {
			a.followed[typ] = true
			a.addMembers(name, typ)
		}
	case *types.Signature:
		for _, v := range slices.AppendSeq(slices.Collect(typ.Params().Variables()), typ.Results().Variables()) {
			a.follow(v.Type())
		}
	case interface{ Elem() types.Type }:
		a.follow(typ.Elem())
	}
}

// A sourceTree checks the types of the module's declarations. It leaves other modules out, and so needs no compiler.
type sourceTree struct {
	root     string
	packages map[string]*types.Package
}

func (s sourceTree) Import(path string) (*types.Package, error) {
	dir, ok := strings.CutPrefix(path, module)
	if !ok {
		return nil, fmt.Errorf("%s is in another module", path)
	}
	if s.packages[path] != nil {
		return s.packages[path], nil
	}
	names, _ := filepath.Glob(filepath.Join(s.root, dir, "*.go")) // the pattern is valid
	set, files := token.NewFileSet(), []*ast.File{}
	for _, name := range slices.DeleteFunc(names, func(name string) bool { return strings.HasSuffix(name, "_test.go") }) {
		file, err := parser.ParseFile(set, name, nil, parser.SkipObjectResolution)
		if err != nil {
			return nil, err
		}
		files = append(files, file)
	}
	config := types.Config{Importer: s, IgnoreFuncBodies: true, Error: func(error) {}}
	s.packages[path], _ = config.Check(path, set, files, nil) // the errors are those of the missing modules
	return s.packages[path], nil
}
