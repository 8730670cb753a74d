// Package overlay changes the standard library for one build, without touching the Go installation.
package overlay

import (
	"encoding/json"
	"fmt"
	"io"
	"os"
	"os/exec"
	"path/filepath"
	"runtime"
	"strings"
)

// A Patch replaces text that occurs once in a file of the standard library. If Old is empty, it adds the file.
type Patch struct {
	File     string // relative to GOROOT/src
	Old, New string
}

// Write writes the patched files into dir, and returns the build flag that uses them.
func Write(dir string, patches []Patch) (flag string, err error) {
	files, err := apply(patches)
	if err != nil {
		return "", err
	}
	replace := map[string]string{}
	for path, text := range files {
		replace[path] = filepath.Join(dir, fmt.Sprint(len(replace), ".go"))
		if err := os.WriteFile(replace[path], []byte(text), 0o600); err != nil {
			return "", err
		}
	}
	list, err := json.Marshal(map[string]map[string]string{"Replace": replace})
	if err != nil {
		return "", err
	}
	path := filepath.Join(dir, "overlay.json")
	return "-overlay=" + path, os.WriteFile(path, list, 0o600)
}

// apply returns the new text of each patched file by its path.
func apply(patches []Patch) (map[string]string, error) {
	paths, err := exec.Command("go", "env", "GOROOT", "GOMODCACHE").Output()
	if err != nil {
		return nil, fmt.Errorf("find the standard library: %w", err)
	}
	root, modules, _ := strings.Cut(strings.TrimSpace(string(paths)), "\n")
	if strings.HasPrefix(root, modules+string(filepath.Separator)) {
		return nil, fmt.Errorf("go allows no overlay of a downloaded toolchain: install %s", runtime.Version())
	}
	files := map[string]string{}
	for _, p := range patches {
		path := filepath.Join(root, "src", p.File)
		if _, read := files[path]; !read && p.Old != "" {
			text, err := os.ReadFile(path)
			if err != nil {
				return nil, err
			}
			files[path] = string(text)
		}
		if n := strings.Count(files[path], p.Old); n != 1 {
			return nil, fmt.Errorf("%s has %q %d times, expected once: adapt the patch to %s", path, p.Old, n, runtime.Version())
		}
		files[path] = strings.Replace(files[path], p.Old, p.New, 1)
	}
	return files, nil
}

// GoTest runs go test with the patches. If they do not apply, it fails in CI, and elsewhere runs without them.
func GoTest(patches []Patch, args []string, stdout io.Writer) error {
	dir, err := os.MkdirTemp("", "overlay")
	if err != nil {
		return err
	}
	defer os.RemoveAll(dir)
	command := []string{"test", "-vet=off"}
	switch flag, err := Write(dir, patches); {
	case err == nil:
		command = append(command, flag)
	case os.Getenv("CI") == "true":
		return err
	default:
		fmt.Fprintf(os.Stderr, "the tests run on the unpatched Go runtime, so they may not repeat exactly: %v\n", err)
	}
	test := exec.Command("go", append(command, args...)...)
	test.Stdout, test.Stderr = stdout, os.Stderr
	return test.Run()
}
