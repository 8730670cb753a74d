package bucket

import (
	"go/ast"
	"go/parser"
	"go/token"
	"path/filepath"
	"reflect"
	"slices"
	"strings"
	"testing"
)

// Each kind has one file, a second one for its History, and only those files and kind.go can tell kinds apart.
func TestKindsStayInTheirFiles(t *testing.T) {
	allowed := map[string][]string{} // the files that may use a name
	kindFiles := []string{"kind.go"}
	for _, k := range kinds {
		name := strings.TrimSuffix(reflect.TypeOf(k.kind).Elem().Name(), "Kind")
		kindFiles = append(kindFiles, name+".go")
		allowed[name+"Kind"] = []string{name + ".go", "kind.go"}
		allowed[name+"Info"] = []string{name + ".go", "kind.go"}
	}
	for name, file := range map[string]string{"rateKind": "plan.go", "quotaKind": "billing.go"} {
		kindFiles, allowed[name] = append(kindFiles, file), append(allowed[name], file)
	}
	allowed["concurrentKind"] = append(allowed["concurrentKind"], "window.go") // which embeds it
	for _, name := range []string{"IsQuota", "IsWindow", "Concurrent", "params", "noParams", "kinds"} {
		allowed[name] = kindFiles
	}

	files, err := filepath.Glob("*.go")
	if err != nil {
		t.Fatal(err)
	}
	positions, seen := token.NewFileSet(), map[string]bool{}
	for _, file := range files {
		if strings.HasSuffix(file, "_test.go") {
			continue
		}
		source, err := parser.ParseFile(positions, file, nil, parser.SkipObjectResolution)
		if err != nil {
			t.Fatal(err)
		}
		ast.Inspect(source, func(n ast.Node) bool {
			if id, ok := n.(*ast.Ident); ok && allowed[id.Name] != nil {
				if seen[id.Name] = true; !slices.Contains(allowed[id.Name], file) {
					t.Errorf("%v: %s belongs in %v; add a method to the interface kind instead", positions.Position(id.Pos()), id.Name, allowed[id.Name])
				}
			}
			_, declaresField := n.(*ast.Field) // Limit has to declare its params
			return !declaresField
		})
	}
	for name := range allowed {
		if !seen[name] {
			t.Errorf("%s is not used any more, so this test does not guard it", name)
		}
	}
}

// Nothing on the caller's stack escapes through the interface kind.
func TestKindsAllocateNothing(t *testing.T) {
	for _, k := range []string{"", "quota 876000h", "hold 1h"} {
		l, err := LimitOf(k, 0, 0, 5)
		if err != nil {
			t.Fatal(err)
		}
		var lease LeaseID
		if OpAcquire.Fits(l) {
			lease[0] = 1
		}
		s := New(Config{})
		if n := testing.AllocsPerRun(100, func() {
			s.Take(&Take{Name: "api", Key: "k", Limit: l, Cost: 1, Lease: lease})
			s.Take(&Take{Name: "api", Key: "unused", Limit: l})
		}); n != 0 {
			t.Errorf("kind %q: a take and a peek allocate %v times", k, n)
		}
	}
}
