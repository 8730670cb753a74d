// Command repeatable runs go test on the simulation with a patched Go runtime, in which a seed also fixes the order of
// goroutines, select cases, timers and map entries. Its arguments are those of go test:
//
//	go run ./test/simulation/repeatable -run TestUsageCountsOnce
//	go run ./test/simulation/repeatable -c -o simulation.test
//
// The patches are a build overlay, so the Go installation does not change. The first build compiles every dependency
// again, and later ones use the build cache. If the patches do not fit the toolchain, the simulation runs without them,
// and with CI=true the command fails.
package main

import (
	"encoding/json"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"runtime"
	"strings"
)

func main() {
	if err := run(os.Args[1:]); err != nil {
		fmt.Fprintln(os.Stderr, "repeatable:", err)
		os.Exit(1)
	}
}

func run(args []string) error {
	files, err := patchedLibrary()
	if err != nil {
		if os.Getenv("CI") == "true" {
			return err
		}
		fmt.Fprintf(os.Stderr, "repeatable: seeds will not repeat exactly: %v\n", err)
	}
	dir, err := os.MkdirTemp("", "repeatable")
	if err != nil {
		return err
	}
	defer os.RemoveAll(dir)
	overlay, err := writeOverlay(dir, files)
	if err != nil {
		return err
	}
	const simulation = "github.com/tokenring/tokenring/test/simulation"
	test := exec.Command("go", append([]string{"test", "-overlay", overlay, "-vet=off", simulation}, args...)...)
	test.Stdout, test.Stderr = os.Stdout, os.Stderr
	return test.Run()
}

// patchedLibrary returns by path the new text of the files that change in the standard library.
func patchedLibrary() (map[string]string, error) {
	paths, err := exec.Command("go", "env", "GOROOT", "GOMODCACHE").Output()
	if err != nil {
		return nil, fmt.Errorf("find the standard library: %w", err)
	}
	root, modules, _ := strings.Cut(strings.TrimSpace(string(paths)), "\n")
	if strings.HasPrefix(root, modules+string(filepath.Separator)) {
		return nil, fmt.Errorf("go allows no overlay of a downloaded toolchain: install %s", runtime.Version())
	}
	src := filepath.Join(root, "src")
	files := map[string]string{filepath.Join(src, "runtime", "simulation.go"): addition}
	for _, p := range patches {
		path := filepath.Join(src, p.file)
		if _, ok := files[path]; !ok {
			text, err := os.ReadFile(path)
			if err != nil {
				return nil, err
			}
			files[path] = string(text)
		}
		if n := strings.Count(files[path], p.old); n != 1 {
			return nil, fmt.Errorf("%s has %q %d times, expected once: adapt test/simulation/repeatable/patches.go to %s",
				path, p.old, n, runtime.Version())
		}
		files[path] = strings.Replace(files[path], p.old, p.new, 1)
	}
	return files, nil
}

// writeOverlay writes the files into dir, and returns the value for the flag -overlay.
func writeOverlay(dir string, files map[string]string) (string, error) {
	var overlay struct{ Replace map[string]string }
	overlay.Replace = map[string]string{}
	for path, text := range files {
		overlay.Replace[path] = filepath.Join(dir, fmt.Sprint(len(overlay.Replace), ".go"))
		if err := os.WriteFile(overlay.Replace[path], []byte(text), 0o600); err != nil {
			return "", err
		}
	}
	list, err := json.Marshal(overlay)
	if err != nil {
		return "", err
	}
	path := filepath.Join(dir, "overlay.json")
	return path, os.WriteFile(path, list, 0o600)
}
