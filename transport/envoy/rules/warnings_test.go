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
		"---\ndomain: other\n":            "[a.yaml:7: what follows --- is not read: want a file for each domain]",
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
