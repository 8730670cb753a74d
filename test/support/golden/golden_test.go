package golden

import (
	"path/filepath"
	"testing"
)

func TestRecordAndCompare(t *testing.T) {
	path := filepath.Join(t.TempDir(), "golden", "Test.txt")
	for i, step := range []struct {
		generate, title, text string
		passes                bool
	}{
		{"", "a", "one\n", false},
		{"1", "a", "one\n", true},
		{"", "a", "one\n", true},
		{"", "a", "two\n", false},
		{"", "b", "\n", false},
		{"1", "b", "two\n", true},
		{"", "b", "two\n", true},
		{"", "a", "one\n", false},
	} {
		clear(files) // each step is a new run of the tests
		t.Setenv("GENERATE", step.generate)
		if err := compare(path, step.title, step.text); (err == nil) != step.passes {
			t.Errorf("step %d, %+v: %v", i, step, err)
		}
	}
}
