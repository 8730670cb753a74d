package main

import (
	"context"
	"fmt"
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
	const format = "-f={{if or .TestGoFiles .XTestGoFiles}}{{.ImportPath}} {{.Dir}}{{end}}"
	listed, err := output(exec.CommandContext(ctx, "go", append([]string{"list", format}, packages...)...))
	if err != nil {
		return nil, err
	}
	build := []string{"test", "-c", "-vet=off", "-ldflags=-s -w", "-o", bin + "/"}
	if _, err := output(exec.CommandContext(ctx, "go", append(build, packages...)...)); err != nil {
		return nil, err
	}
	var tests []test
	for line := range strings.Lines(listed) {
		var t test
		t.pkg, t.dir, _ = strings.Cut(strings.TrimSpace(line), " ")
		t.binary = filepath.Join(bin, path.Base(t.pkg)+".test")
		list := exec.CommandContext(ctx, t.binary, "-test.list=(?:"+o.run+")")
		list.Dir = t.dir
		names, err := output(list)
		if err != nil {
			return nil, err
		}
		selected := slices.DeleteFunc(strings.Fields(names), func(name string) bool {
			return strings.HasPrefix(name, "Benchmark") || o.skip != nil && o.skip.MatchString(name)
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
