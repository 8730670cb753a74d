package rules

import (
	"fmt"
	"strings"
	"testing"

	"github.com/tokenring/tokenring/test/support/golden"
)

func TestWarnings(t *testing.T) {
	const head = "name: made\ndomain: shop\ndescriptors:\n- key: user\n  rate_limit:\n    unit: day\n"
	for rest, at := range map[string]string{
		"    requests_per_unit: 5\n---\n":           "",
		"  requests_per_unit: 5\n":                  "a.yaml:7: descriptors[0].requests_per_unit:",
		"    shadow_mode: true\n":                   "a.yaml:7: descriptors[0].rate_limit.shadow_mode:",
		"    requests_per_unit:\n":                  "a.yaml:7: descriptors[0].rate_limit.requests_per_unit:",
		"    requests_per_unit: 010\n":              "a.yaml:7: descriptors[0].rate_limit.requests_per_unit:",
		"    requests_per_unit: 5\n  value:\n":      "a.yaml:8: descriptors[0].value:",
		"    requests_per_unit: 0\n  value: \"\"\n": "",
		"    requests_per_unit: 007\n":              "",
		"    requests_per_unit: 0x10\n":             "",
		"    requests_per_unit: 1_000\n":            "",
		"---\ndomain: other\n":                      "a.yaml:7:",
	} {
		d, err := Parse("a.yaml", []byte(head+rest))
		if err != nil {
			t.Fatal(err)
		}
		set, err := New([]*Domain{d}, false)
		if err != nil {
			t.Fatal(err)
		}
		switch got := set.Warnings(); {
		case at == "" && len(got) == 0:
		case at != "" && len(got) == 1 && strings.HasPrefix(fmt.Sprint(got[0]), at):
			golden.Text(t, rest, fmt.Sprint(got[0]))
		default:
			t.Errorf("%q: got the warnings %v, want %q", rest, got, at)
		}
	}
}
