package decisions

import (
	"strings"
	"testing"

	"github.com/tokenring/tokenring/bucket"
)

// A mistake in a script must not pass as a weaker test.
func TestInvalidScripts(t *testing.T) {
	const start = "case a\nlimit rate 1/1s burst=3\n"
	for script, message := range map[string]string{
		"take 1 -> allow":                              "x.txt:1: take 1 -> allow: expected a case",
		"case a\ntake 1 -> allow":                      "after a limit",
		"case a\nlimit leaky 1/1s":                     "expected rate, quota",
		start:                                          "expected an operation",
		start + "take 1":                               "lines such as",
		start + "take -> allow":                        "with a cost",
		start + "grab 1 -> allow":                      "expected peek or reset",
		start + "take 1 -> allow lft=2":                `x.txt:3: take 1 -> allow lft=2: unknown or repeated option "lft"`,
		start + "take 1 -> allow reset=soon":           "invalid duration",
		start + "sleep 2h\npeek -> allow\nat 01:00:00": "a later time",
		"":                                    "expected a case",
		start + "peek -> allow left=9 left=3": "repeated option",
		start + "refund -1 -> allow":          "a cost from 0",
		start + "take 9 cost=1 -> allow":      "only with a lease",
		start + "refund 1 period=00:00:00 -> allow":                               "after the start",
		start + "limit quota 3/dya":                                               "a period is",
		start + "pause soon -> allow":                                             "invalid duration",
		start + "and b take 1 -> allow":                                           "directly before",
		start + "peek -> allow\nand b peek -> allow":                              "after a limit",
		start + "bucket b\nlimit window 1/1s\npeek -> allow\nand b peek -> allow": "on another bucket",
	} {
		if _, err := parse("x.txt", script); err == nil || !strings.Contains(err.Error(), message) {
			t.Errorf("%q: %v, expected %q", script, err, message)
		}
	}
}

func TestEachKindGetsEachOperation(t *testing.T) {
	seen := map[string]map[bucket.Op]bool{}
	for _, c := range Load(t, "*") {
		for _, s := range c.Steps {
			kind, _, _ := strings.Cut(s.Kind, " ")
			if seen[kind] == nil {
				seen[kind] = map[bucket.Op]bool{}
			}
			take, _ := s.Take("", "") // parse has checked the limit
			seen[kind][take.Op()] = true
		}
	}
	for kind, ops := range seen {
		if len(ops) != len(bucket.Ops()) {
			t.Errorf("kind %q gets only %v: add the others to operations.txt", kind, ops)
		}
	}
}
