package repository

import (
	"go/ast"
	"go/doc"
	"go/types"
	"os"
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
	releases := released.All(t)
	old := buildingBlockNames(t, released.Source(t, releases[len(releases)-1]))
	added := slices.DeleteFunc(buildingBlockNames(t, repo.Path()), func(name string) bool { return slices.Contains(old, name) })
	listed := strings.Fields(string(text))
	for _, name := range added {
		if !slices.Contains(listed, name) {
			t.Errorf("%s is new public API: unexport it, move it below an internal/, or add it to %s", name, list)
		}
	}
	for _, name := range listed {
		if !slices.Contains(added, name) {
			t.Errorf("%s is gone or released: remove it from %s", name, list)
		}
	}
}

// buildingBlockNames returns the exported names of the importable packages that are not meant for users.
func buildingBlockNames(t *testing.T, root string) (names []string) {
	forUsers := []string{"node/limits", "proto/tokenring/v1", "transport/client", "transport/embedded"}
	for dir, p := range importablePackages(t, root) {
		if slices.Contains(forUsers, dir) {
			continue
		}
		for _, name := range exportedNames(p) {
			names = append(names, dir+"."+name)
		}
	}
	slices.Sort(names)
	return slices.Compact(names)
}

func exportedNames(p *doc.Package) (names []string) {
	values, funcs := slices.Concat(p.Consts, p.Vars), p.Funcs
	for _, typ := range p.Types {
		values = slices.Concat(values, typ.Consts, typ.Vars)
		funcs = slices.Concat(funcs, typ.Funcs)
		names = append(names, typ.Name)
		for _, member := range membersOf(typ) {
			names = append(names, typ.Name+"."+member)
		}
	}
	for _, v := range values {
		names = append(names, v.Names...)
	}
	for _, f := range funcs {
		names = append(names, f.Name)
	}
	return slices.DeleteFunc(names, func(name string) bool { return !ast.IsExported(name) })
}

// membersOf returns the methods, fields and embedded types of a type. Package doc has removed the unexported ones.
func membersOf(typ *doc.Type) (names []string) {
	for _, method := range typ.Methods {
		names = append(names, method.Name)
	}
	ast.Inspect(typ.Decl, func(n ast.Node) bool {
		switch n := n.(type) {
		case *ast.FuncType: // its fields are parameters
			return false
		case *ast.Field:
			if n.Names == nil {
				names = append(names, types.ExprString(n.Type))
			}
			for _, name := range n.Names {
				names = append(names, name.Name)
			}
		}
		return true
	})
	return names
}
