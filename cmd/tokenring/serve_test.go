package main

import (
	"bytes"
	"slices"
	"strings"
	"testing"

	"github.com/spf13/pflag"
)

func TestNameOfTheProgram(t *testing.T) {
	for _, c := range []struct{ args, want []string }{
		{[]string{"/tokenring", "serve"}, []string{"serve"}},
		{[]string{"ratelimit"}, []string{"ratelimit"}},
		{[]string{"/bin/ratelimit", "--help"}, []string{"ratelimit", "--help"}},
		{[]string{"/ratelimit/tokenring"}, []string{}},
	} {
		if got := commandLine(c.args); !slices.Equal(got, c.want) {
			t.Errorf("%q: %q, want %q", c.args, got, c.want)
		}
	}
	// A compose file has the path as the command, which the entry point of the image gets as an argument.
	if c, _, err := newRoot().Find([]string{"/bin/ratelimit"}); err != nil || c.Name() != "ratelimit" {
		t.Errorf("/bin/ratelimit as an argument leads to %s, error %v", c.Name(), err)
	}
}

func TestHelpNamesEverything(t *testing.T) {
	var out, errs bytes.Buffer
	if code := run(t.Context(), []string{"serve", "--help"}, &out, &errs); code != 0 || errs.Len() > 0 {
		t.Fatalf("exit code %d, %s", code, &errs)
	}
	serveFlags().VisitAll(func(f *pflag.Flag) {
		const indent = "\n      --" // continuation lines have more
		name := f.Name + " " + f.Value.Type() + " "
		if f.NoOptDefVal != "" {
			name = f.Name + " "
		}
		_, text, _ := strings.Cut(out.String(), indent+name)
		text, _, _ = strings.Cut(text, indent)
		text = strings.Join(strings.Fields(text), " ")
		if !strings.Contains(text, "(default "+f.DefValue) {
			t.Errorf("the help on --%s does not say its default: %q", f.Name, text)
		}
	})
	// People search with grep, so a term must not be wrapped.
	for _, term := range []string{"fail open", "fail closed", "mTLS", "CA ", "replica", "timeout", "CDN"} {
		if !strings.Contains(out.String(), term) {
			t.Errorf("the help does not mention %q", term)
		}
	}
}
