package main

import (
	"context"
	"encoding/json"
	"fmt"
	"go/ast"
	"go/parser"
	"go/token"
	"os/exec"
	"path"
	"path/filepath"
	"slices"
	"strings"
)

// A test is what one process runs: a top-level test of a compiled package, or all that are selected.
type test struct {
	names  []string
	pkg    string // import path
	dir    string // of the package, in which its tests run
	binary string
}

func (t test) String() string { return path.Base(t.pkg) + "." + strings.Join(t.names, ",") }

// find compiles the tests of packages, and returns the selected ones in the order of the packages.
func find(ctx context.Context, o options, packages []string) ([]test, error) {
	bin, err := filepath.Abs(o.bin)
	if err != nil {
		return nil, fmt.Errorf("find %s: %w", o.bin, err)
	}
	suites, err := listSuites(ctx, o, packages)
	if err != nil || len(suites) == 0 {
		return nil, err
	}
	build := o.goCommand(ctx, "test", "-c", "-vet=off", "-ldflags=-s -w", "-o", bin+"/")
	for _, s := range suites {
		build.Args = append(build.Args, s.ImportPath)
	}
	if _, err := output(build); err != nil {
		return nil, err
	}
	var tests []test
	for _, s := range suites {
		t := test{pkg: s.ImportPath, dir: s.Dir, binary: filepath.Join(bin, path.Base(s.ImportPath)+".test")}
		list := exec.CommandContext(ctx, t.binary, "-test.list=(?:"+o.run+")")
		list.Dir = t.dir
		names, err := output(list)
		if err != nil {
			return nil, err
		}
		selected := slices.DeleteFunc(strings.Fields(names), func(name string) bool {
			skipped := o.skip != nil && o.skip.MatchString(name)
			return skipped || !slices.Contains(s.functions, name) || strings.HasPrefix(name, "Benchmark")
		})
		each := 1
		if o.whole.MatchString(t.pkg) {
			each = max(1, len(selected))
		}
		for t.names = range slices.Chunk(selected, each) {
			tests = append(tests, t)
		}
	}
	return tests, nil
}

// A suite is a package, as go list describes it.
type suite struct {
	ImportPath, Dir           string
	TestGoFiles, XTestGoFiles []string

	functions []string // declared in the selected test files
}

// listSuites returns the packages that have selected test files.
func listSuites(ctx context.Context, o options, packages []string) (suites []suite, err error) {
	listed, err := output(o.goCommand(ctx, "list", append([]string{"-json=ImportPath,Dir,TestGoFiles,XTestGoFiles"}, packages...)...))
	if err != nil {
		return nil, err
	}
	for stream := json.NewDecoder(strings.NewReader(listed)); stream.More(); {
		var s suite
		if err := stream.Decode(&s); err != nil {
			return nil, fmt.Errorf("read the output of go list: %w", err)
		}
		if err := s.findFunctions(o); err != nil {
			return nil, err
		}
		if len(s.functions) > 0 {
			suites = append(suites, s)
		}
	}
	return suites, nil
}

func (s *suite) findFunctions(o options) error {
	allFiles := o.files == nil || o.run != ""
	for _, name := range slices.Concat(s.TestGoFiles, s.XTestGoFiles) {
		if !allFiles && !o.files.MatchString(path.Join(s.ImportPath, name)) {
			continue
		}
		file, err := parser.ParseFile(token.NewFileSet(), filepath.Join(s.Dir, name), nil, parser.SkipObjectResolution)
		if err != nil {
			return err
		}
		for _, decl := range file.Decls {
			if f, ok := decl.(*ast.FuncDecl); ok {
				s.functions = append(s.functions, f.Name.Name)
			}
		}
	}
	return nil
}

func (o options) goCommand(ctx context.Context, verb string, args ...string) *exec.Cmd {
	if o.tags != "" {
		args = append([]string{"-tags=" + o.tags}, args...)
	}
	return exec.CommandContext(ctx, "go", append([]string{verb}, args...)...)
}

// output returns the standard output of a command. If it fails, the error has its standard error.
func output(cmd *exec.Cmd) (string, error) {
	var stderr strings.Builder
	cmd.Stderr = &stderr
	out, err := cmd.Output()
	if err != nil {
		return "", fmt.Errorf("run %v: %w\n%s", cmd, err, &stderr)
	}
	return string(out), nil
}
