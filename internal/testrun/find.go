package main

import (
	"context"
	"fmt"
	"os/exec"
	"path"
	"path/filepath"
	"strings"
)

// A test is one top-level test of a compiled package.
type test struct {
	name   string
	pkg    string // import path
	dir    string // of the package, in which its tests run
	binary string
}

func (t test) String() string { return path.Base(t.pkg) + "." + t.name }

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
		for t.name = range strings.FieldsSeq(names) {
			if !strings.HasPrefix(t.name, "Benchmark") {
				tests = append(tests, t)
			}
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
