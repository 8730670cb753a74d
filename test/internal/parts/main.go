// Command parts runs targets of make side by side, all of them even if one fails, and ends with a summary of their tests.
//
//	parts [-jobs N] target...
//
// It counts the tests of the targets that print the events of go test -json, and shows their output only for failures.
package main

import (
	"errors"
	"flag"
	"fmt"
	"io"
	"os"
	"os/exec"
	"path/filepath"

	"golang.org/x/sync/errgroup"
)

// missingFile gets the skips of package testneed. It is within the module, where go test notices that it has changed. So a
// package with a skip is never cached.
const missingFile = "bin/test/missing"

func main() {
	jobs := flag.Int("jobs", 2, "the most targets at a time")
	flag.Parse()
	if err := run(*jobs, flag.Args(), os.Stdout); err != nil {
		fmt.Fprintln(os.Stderr, err)
		os.Exit(1)
	}
}

func run(jobs int, targets []string, w io.Writer) error {
	if jobs < 1 || len(targets) == 0 {
		return errors.New("usage: parts [-jobs N] target..., with at least one job and one target")
	}
	path, err := filepath.Abs(missingFile)
	if err != nil {
		return err
	}
	if err := errors.Join(os.MkdirAll(filepath.Dir(path), 0o755), os.WriteFile(path, nil, 0o644)); err != nil {
		return err
	}
	r := &report{w: w}
	failures := make([]error, len(targets))
	var running errgroup.Group
	running.SetLimit(jobs)
	for i, target := range targets {
		running.Go(func() error {
			if err := runTarget(target, path, r); err != nil {
				failures[i] = fmt.Errorf("make %s has failed: %w", target, err)
			}
			return nil
		})
	}
	_ = running.Wait() // the errors are in failures
	missing, err := os.ReadFile(path)
	r.summarize(string(missing))
	return errors.Join(append(failures, err)...)
}

func runTarget(target, missingPath string, r *report) error {
	cmd := exec.Command("make", "--no-print-directory", target)
	cmd.Env = append(os.Environ(), "TEST_MISSING="+missingPath)
	cmd.Stderr = os.Stderr
	out, err := cmd.StdoutPipe()
	if err != nil {
		return err
	}
	if err := cmd.Start(); err != nil {
		return err
	}
	r.read(out)
	return cmd.Wait()
}
