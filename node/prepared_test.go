package node

import (
	"testing"

	"github.com/tokenring/tokenring/node/limits"
)

func TestNamesThatShareASlotStayApart(t *testing.T) {
	if slotOf("a1z") != slotOf("a2z") || slotOf("a1z") != slotOf("a3z") {
		t.Fatal("the names must share a slot")
	}
	l := newMetrics(nil).withCounts(nil, limits.Default(limits.Allow), []string{"a1z", "a2z"})
	for name, want := range map[string]string{"a1z": "a1z", "a2z": "a2z", "a3z": "", "other": "", "": ""} {
		if got := l.named(name).name; got != want {
			t.Errorf("%q finds %q, want %q", name, got, want)
		}
	}
}
