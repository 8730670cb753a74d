package main

import (
	"slices"
	"testing"

	"github.com/tokenring/tokenring/test/support/alloc"
)

func TestSelectSkipped(t *testing.T) {
	event := func(pkg, test, output string) string {
		return `{"Action":"output","Package":"` + pkg + `","Test":"` + test + `","Output":"a_test.go:9: ` + output + `"}` + "\n"
	}
	other := event("b", "TestOther", "missing: nginx")
	if got := selectSkipped(other); got != nil {
		t.Errorf("another skip selects %q", got)
	}
	got := selectSkipped(event("a", "TestB/sub", alloc.SkipMessage) + other + event("a", "TestA", alloc.SkipMessage))
	if want := []string{"-run=^(TestA|TestB)$", "a"}; !slices.Equal(got, want) {
		t.Errorf("got %q, want %q", got, want)
	}
}
