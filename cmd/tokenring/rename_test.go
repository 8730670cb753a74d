package main

import (
	"strings"
	"testing"

	"github.com/tokenring/tokenring/node/limits"
	"github.com/tokenring/tokenring/test/support/golden"
)

func TestRenameRefusesArguments(t *testing.T) {
	used, empty := usedDataDir(t), t.TempDir()
	for name, args := range map[string][]string{
		"no flag":         {used},
		"invalid ID":      {used, "--id", "a b"},
		"empty cluster":   {used, "--cluster=", "--id=b"},
		"reserved ID":     {used, "--id=inline"},
		"running node":    {used, "--id=b"},
		"empty directory": {empty, "--id=b"},
	} {
		var out, errs strings.Builder
		if code := run(t.Context(), append([]string{"rename"}, args...), &out, &errs); code != 1 {
			t.Errorf("%s: exit code %d and %q", name, code, &errs)
		}
		golden.Text(t, name, errs.String(), used, "DIR", empty, "DIR", limits.NamesAllowed, "NAMES")
	}
}
