// Package released has the promises of earlier releases: the commits that were released, and the names that
// programs, scripts and dashboards of users rely on.
//
//	commits   the released commits, whose source comes from the history of the repository
//	names     lists of names, each kept by a test that collects the names of today's program
//
// A test fails if a listed name is missing in today's program. `make names` adds new names to the lists. None
// is ever taken out.
package released

import (
	"archive/tar"
	"bytes"
	"embed"
	"errors"
	"fmt"
	"io"
	"maps"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"github.com/tokenring/tokenring/test/support/repo"
	"github.com/tokenring/tokenring/test/support/testneed"
)

//go:embed commits names
var files embed.FS

// lines returns the lines of a file that are neither empty nor comments.
func lines(tb testing.TB, file string) (all []string) {
	tb.Helper()
	text, err := files.ReadFile(file)
	if err != nil {
		tb.Fatal(err)
	}
	for line := range strings.Lines(string(text)) {
		if line = strings.TrimSpace(line); line != "" && line[0] != '#' {
			all = append(all, line)
		}
	}
	return all
}

// All returns every released commit, the oldest first. Tests that run a release use [Commits] or [Since].
func All(tb testing.TB) (all []string) {
	tb.Helper()
	for _, line := range lines(tb, "commits") {
		all = append(all, strings.Fields(line)[0])
	}
	return all
}

// Commits returns the releases that tests upgrade from, the oldest first: all with RELEASES=all, and otherwise only the
// oldest and the newest, so that CI does not grow with each release.
func Commits(tb testing.TB) []string {
	tb.Helper()
	all := All(tb)
	switch choice := os.Getenv("RELEASES"); choice {
	case "all":
		return all
	case "":
		return []string{all[0], all[len(all)-1]}
	default:
		tb.Fatalf("RELEASES is %q: expected all, or nothing", choice)
		return nil
	}
}

// Since returns those of [Commits] that are not older than a release, for a test of a feature that it introduced.
// The result always has the newest release.
func Since(tb testing.TB, first string) []string {
	tb.Helper()
	_, later := splitAt(tb, first)
	return slices.DeleteFunc(Commits(tb), func(commit string) bool { return !slices.Contains(later, commit) })
}

// Before returns those of [Commits] that are older than a release, for a test of nodes that lack a feature of it.
func Before(tb testing.TB, first string) []string {
	tb.Helper()
	earlier, _ := splitAt(tb, first)
	return slices.DeleteFunc(Commits(tb), func(commit string) bool { return !slices.Contains(earlier, commit) })
}

// splitAt returns the releases before a commit, and the others.
func splitAt(tb testing.TB, commit string) (earlier, later []string) {
	tb.Helper()
	all := All(tb)
	i := slices.Index(all, commit)
	if i < 0 {
		tb.Fatalf("%s is not in test/support/released/commits", commit)
	}
	return all[:i], all[i:]
}

// Versions returns the version of each released commit.
func Versions(tb testing.TB) map[string]string {
	tb.Helper()
	all := map[string]string{}
	for _, line := range lines(tb, "commits") {
		commit, version, _ := strings.Cut(line, " ")
		all[commit] = version
	}
	return all
}

// Keep fails the test if a name of the list is missing among the names of today's program. With NAMES=add it
// adds new names to the list.
func Keep(tb testing.TB, list string, names []string) {
	tb.Helper()
	file, kept, have := "names/"+list, map[string]bool{}, map[string]bool{}
	for _, name := range lines(tb, file) {
		kept[name] = true
	}
	for _, name := range names {
		have[name] = true
	}
	for _, name := range slices.Sorted(maps.Keys(kept)) {
		if !have[name] {
			tb.Errorf("%q is gone or has changed its type: users rely on it, so it has to stay", name)
		}
	}
	if len(have) == 0 {
		tb.Errorf("no names were found for the list %s", list)
	}
	if os.Getenv("NAMES") != "add" || tb.Failed() {
		return
	}
	maps.Copy(kept, have)
	text := strings.Join(slices.Sorted(maps.Keys(kept)), "\n") + "\n"
	if err := os.WriteFile(repo.Path("test/support/released", file), []byte(text), 0o644); err != nil {
		tb.Error(err)
	}
}

// Source returns a directory with the files of a commit. It lasts as long as the test. A shallow clone does
// not have the history that the files come from, so the test is skipped there.
func Source(tb testing.TB, commit string) string {
	tb.Helper()
	dir, repository := tb.TempDir(), repo.Path()
	if err := exec.Command(testneed.Program(tb, "git"), "-C", repository, "cat-file", "-e", commit+"^{commit}").Run(); err != nil {
		tb.Logf("find commit %s: %v", commit, err)
		testneed.Missing(tb, "the git history of the releases (git fetch --unshallow)")
	}
	if err := checkOut(repository, commit, dir); err != nil {
		tb.Fatalf("take %s from the history of the repository: %v", commit, err)
	}
	return dir
}

// checkOut writes the files of a commit into a directory, and does not change the repository.
func checkOut(repository, commit, dir string) error {
	archive := exec.Command("git", "-C", repository, "archive", commit)
	var said bytes.Buffer
	archive.Stderr = &said
	data, err := archive.Output()
	if err != nil {
		return fmt.Errorf("git archive: %w: %s", err, said.Bytes())
	}
	for r := tar.NewReader(bytes.NewReader(data)); ; {
		h, err := r.Next()
		if errors.Is(err, io.EOF) {
			return nil
		}
		if err != nil {
			return fmt.Errorf("read archive: %w", err)
		}
		if h.Typeflag != tar.TypeReg {
			continue
		}
		path := filepath.Join(dir, filepath.FromSlash(h.Name))
		content, err := io.ReadAll(r)
		if err := errors.Join(err, os.MkdirAll(filepath.Dir(path), 0o755), os.WriteFile(path, content, 0o644)); err != nil {
			return err
		}
	}
}
