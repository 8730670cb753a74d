package testseed

import (
	"fmt"
	"strings"
	"testing"
)

// A recorder is one run of a test, which fails.
type recorder struct {
	testing.TB
	name, log string
	cleanup   func()
}

func (r *recorder) Name() string                      { return r.name }
func (r *recorder) Failed() bool                      { return true }
func (r *recorder) Cleanup(f func())                  { r.cleanup = f }
func (r *recorder) Logf(format string, args ...any)   { r.log += fmt.Sprintf(format, args...) }
func (r *recorder) Fatalf(format string, args ...any) { r.Logf(format, args...) }

// choices returns what a test of this name draws, and its log.
func choices(t *testing.T, setting, name string) (drawn [3]uint64, log string) {
	t.Setenv("SEED", setting)
	r := &recorder{TB: t, name: name}
	drawn = [3]uint64{Get(r), Rand(r).Uint64(), Rand(r).Uint64()}
	r.cleanup()
	return drawn, r.log
}

func TestRecordedSeed(t *testing.T) {
	first, _ := choices(t, "", "a")
	again, _ := choices(t, "", "a")
	other, _ := choices(t, "", "b")
	if first != again || first[1] == first[2] || first == other {
		t.Errorf("a test draws %v and then %v, and another one %v", first, again, other)
	}
}

func TestFreshSeedCanBeRepeated(t *testing.T) {
	first, log := choices(t, "fresh", "a")
	next, _ := choices(t, "fresh", "a")
	repeated, _ := choices(t, fmt.Sprint(first[0]), "a")
	if first == next || first != repeated || log != fmt.Sprint("repeat with SEED=", first[0]) {
		t.Errorf("drew %v, then %v, and by its seed %v; the log is %q", first, next, repeated, log)
	}
}

func TestWrongSeed(t *testing.T) {
	const want = `SEED is "-1": allowed are a number from 0, and "fresh"`
	if _, log := choices(t, "-1", "a"); !strings.HasPrefix(log, want) {
		t.Errorf("the log is %q, want %q", log, want)
	}
}
