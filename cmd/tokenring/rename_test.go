package main

import (
	"strings"
	"testing"
)

func TestRenameRefusesArguments(t *testing.T) {
	used := usedDataDir(t)
	for want, args := range map[string][]string{
		"expected --cluster, --id or both": {used},
		`--id: "a b" is not a name`:        {used, "--id", "a b"},
		`--cluster: "" is not a name`:      {used, "--cluster=", "--id=b"},
		"is reserved":                      {used, "--id=inline"},
		"stop it first":                    {used, "--id=b"},
		"a node that has run":              {t.TempDir(), "--id=b"},
	} {
		var out, errs strings.Builder
		if code := run(t.Context(), append([]string{"rename"}, args...), &out, &errs); code != 1 || !strings.Contains(errs.String(), want) {
			t.Errorf("%q: exit code %d and %q, want %q", args, code, &errs, want)
		}
	}
}
