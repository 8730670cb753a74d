package rules

import (
	"fmt"
	"testing"
)

func TestWarnings(t *testing.T) {
	const head = "name: made\ndomain: shop\ndescriptors:\n- key: user\n  rate_limit:\n    unit: day\n"
	for rest, want := range map[string]string{
		"    requests_per_unit: 5\n---\n": "[]",
		"  requests_per_unit: 5\n":        "[a.yaml:7: descriptors[0].requests_per_unit: has no effect here: check its indentation]",
		"    shadow_mode: true\n":         "[a.yaml:7: descriptors[0].rate_limit.shadow_mode: has no effect here: check its indentation]",
		"    requests_per_unit:\n": "[a.yaml:7: descriptors[0].rate_limit.requests_per_unit: is empty and counts as 0, which denies every request: " +
			"set a number, or 0 if that is intended]",
		"    requests_per_unit: 010\n": "[a.yaml:7: descriptors[0].rate_limit.requests_per_unit: has a leading zero, so it is octal and means 8: write 10 or 8]",
		"    requests_per_unit: 5\n  value:\n": "[a.yaml:8: descriptors[0].value: is empty, so the descriptor matches every value of its key: " +
			"set a value, or remove the field]",
		"    requests_per_unit: 0\n  value: \"\"\n": "[]",
		"    requests_per_unit: 007\n":              "[]",
		"    requests_per_unit: 0x10\n":             "[]",
		"    requests_per_unit: 1_000\n":            "[]",
		"---\ndomain: other\n":                      "[a.yaml:7: what follows --- is not read: expected a file for each domain]",
	} {
		d, err := Parse("a.yaml", []byte(head+rest))
		if err != nil {
			t.Fatal(err)
		}
		set, err := New([]*Domain{d}, false)
		if err != nil {
			t.Fatal(err)
		}
		if got := fmt.Sprint(set.Warnings()); got != want {
			t.Errorf("%q: got %s, want %s", rest, got, want)
		}
	}
}
