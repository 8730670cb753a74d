package main

import (
	"bytes"
	"strings"
	"testing"
)

func TestVersionFlagIgnoresArguments(t *testing.T) {
	for _, line := range []string{"-v", "--version health", "-v limits get", "unknown --version"} {
		var out, errs bytes.Buffer
		if code := run(t.Context(), strings.Fields(line), &out, &errs); code != 0 || out.String() != buildInfo().String() {
			t.Errorf("%s: exit code %d, %q, %q, want the version", line, code, &out, &errs)
		}
	}
}
