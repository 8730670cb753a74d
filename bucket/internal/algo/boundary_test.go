package algo

import (
	"go/ast"
	"go/parser"
	"go/token"
	"os"
	"path/filepath"
	"reflect"
	"regexp"
	"slices"
	"strings"
	"testing"
)

// Each kind has one file, a second one for its History, and only those files and kind.go can tell kinds apart.
func TestKindsStayInTheirFiles(t *testing.T) {
	allowed := map[string][]string{} // the files that may use a name
	kindFiles := []string{"kind.go", "records.go"}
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

// An algorithm gets the time from its caller, and leaves locks and I/O to the store.
func TestAlgorithmsHaveNoLockClockOrStore(t *testing.T) {
	const internal = "github.com/tokenring/tokenring/bucket/internal/"
	pure := strings.Fields("cmp encoding/binary fmt maps math math/bits slices strings time unique unsafe " + internal + "calendar " + internal + "ledger")
	clock := regexp.MustCompile(`\btime\.(Now|Since|Until|Sleep|After|Tick|New)|NewClock`)
	for _, dir := range []string{".", "../ledger"} {
		files, err := filepath.Glob(dir + "/*.go")
		if err != nil || len(files) == 0 {
			t.Fatalf("no files in %s: %v", dir, err)
		}
		for _, file := range slices.DeleteFunc(files, func(f string) bool { return strings.HasSuffix(f, "_test.go") }) {
			text, err := os.ReadFile(file)
			if err != nil {
				t.Fatal(err)
			}
			if use := clock.Find(text); use != nil {
				t.Errorf("%s uses %s", file, use)
			}
			source, err := parser.ParseFile(token.NewFileSet(), file, text, parser.ImportsOnly)
			if err != nil {
				t.Fatal(err)
			}
			for _, spec := range source.Imports {
				if !slices.Contains(pure, strings.Trim(spec.Path.Value, `"`)) {
					t.Errorf("%s imports %s", file, spec.Path.Value)
				}
			}
		}
	}
}
