package testneed

import (
	"fmt"
	"os"
	"path/filepath"
	"runtime"
	"strings"
	"sync"
	"testing"
)

// recorder notes how a test ends.
type recorder struct {
	testing.TB
	outcome string
}

func (r *recorder) Skip(args ...any)  { r.end("skip", args) }
func (r *recorder) Fatal(args ...any) { r.end("fail", args) }

func (r *recorder) end(how string, args []any) {
	r.outcome = how + " " + fmt.Sprint(args...)
	runtime.Goexit()
}

func outcome(t *testing.T, test func(testing.TB)) string {
	r := &recorder{TB: t, outcome: "pass"}
	var running sync.WaitGroup
	running.Go(func() { test(r) })
	running.Wait()
	return r.outcome
}

func TestMissing(t *testing.T) {
	list := filepath.Join(t.TempDir(), "missing")
	t.Setenv("TEST_MISSING", list)
	for ci, how := range map[string]string{"": "skip", "false": "skip", "true": "fail"} {
		t.Setenv("CI", ci)
		got := outcome(t, func(tb testing.TB) { Missing(tb, "%s,\n\tfor %d tests\n", "nginx", 2) })
		if want := how + " missing: nginx, for 2 tests"; got != want {
			t.Errorf("CI=%s: %q, want %q", ci, got, want)
		}
	}
	if got, err := os.ReadFile(list); string(got) != strings.Repeat("nginx, for 2 tests\ttestneed.TestMissing\n", 2) {
		t.Errorf("the list has %q, %v, want the two skips", got, err)
	}
}

// emptyMachine replaces PATH and sbin with empty directories, and returns the one in PATH.
func emptyMachine(t *testing.T) string {
	bin, before := t.TempDir(), sbin
	sbin = t.TempDir()
	t.Cleanup(func() { sbin = before })
	t.Setenv("PATH", bin)
	t.Setenv("CI", "")
	t.Setenv("TEST_MISSING", "")
	return bin
}

func TestProgram(t *testing.T) {
	bin := emptyMachine(t)
	for path, mode := range map[string]os.FileMode{
		filepath.Join(bin, "both"): 0o755, filepath.Join(sbin, "both"): 0o755,
		filepath.Join(sbin, "server"): 0o755, filepath.Join(bin, "text"): 0o644,
	} {
		if err := os.WriteFile(path, nil, mode); err != nil {
			t.Fatal(err)
		}
	}
	for name, want := range map[string]struct{ path, outcome string }{
		"both":   {filepath.Join(bin, "both"), "pass"},
		"server": {filepath.Join(sbin, "server"), "pass"},
		"text":   {"", "skip missing: text"},
		"absent": {"", "skip missing: absent"},
	} {
		var path string
		if got := outcome(t, func(tb testing.TB) { path = Program(tb, name) }); got != want.outcome || path != want.path {
			t.Errorf("%s: %q with path %q, want %+v", name, got, path, want)
		}
	}
}

func TestNamespacesWithoutIP(t *testing.T) {
	emptyMachine(t)
	want := "skip missing: ip"
	if runtime.GOOS != "linux" {
		want = "skip missing: Linux,"
	} else if os.Geteuid() != 0 {
		want = "skip missing: root,"
	}
	if got := outcome(t, Namespaces); !strings.HasPrefix(got, want) {
		t.Errorf("%q, want %q", got, want)
	}
}
