package main

import (
	"bytes"
	"strings"
	"testing"

	"github.com/tokenring/tokenring/node/limits"
	"github.com/tokenring/tokenring/test/support/golden"
)

// Errors in a command line are printed as one line, and the command has the right exit code. Cobra finds most
// of them.
func TestBadCommandLines(t *testing.T) {
	for _, c := range []struct {
		args []string
		code int
	}{
		{[]string{"serve", "--frobnicate"}, 1},
		{[]string{"serve", "--limit", "x"}, 1},
		{[]string{"cluster", "--limits", "x"}, 1},
		{[]string{"cluster", "--node", "3"}, 1},
		{[]string{"check", "k", "--adr=x"}, 2},
		{[]string{"serve", "--id"}, 1},
		{[]string{"serve", "now"}, 1},
		{[]string{"serve", "--id=-"}, 1},
		{[]string{"members", "x"}, 1},
		{[]string{"members", "-o", "yaml"}, 1},
		{[]string{"members", "--admin", "h"}, 1},
		{[]string{"health", "--addr", "h"}, 1},
		{[]string{"check", "k", "--addr", "https://h:1"}, 2},
		{[]string{"check"}, 2},
		{[]string{"check", "a", "b", "c"}, 2},
		{[]string{"check", "a", "b", "--limit", "c"}, 2},
		{[]string{"check", "a", "--charge", "false"}, 2},
		{[]string{"key", "show", "a,b", "k"}, 1},
		{[]string{"check", "a", "--nope"}, 2},
		{[]string{"check", "a", "--cost", "x"}, 2},
		{[]string{"check", "a", "-o", ""}, 2},
		{[]string{"check", "a\xff"}, 2},
		{[]string{"cluster", "x"}, 1},
		{[]string{"cluster", "--nodes", "0"}, 1},
		{[]string{"nonsense"}, 1},
		{[]string{"keys"}, 1},
		{[]string{"membrs", "--admin", "x"}, 1},
		{[]string{""}, 1},
		{[]string{"completion", "powershel"}, 1},
		{[]string{"serv", "--help"}, 1},
		{[]string{"limits", "gte", "-h"}, 1},
		{[]string{"help", "serv"}, 1},
		{[]string{"help", "limits", "gte"}, 1},
		{[]string{"--nope"}, 1},
		{[]string{"limits", "gte", "-o", "json"}, 1},
		{[]string{"limits", "get", "a", "b"}, 1},
		{[]string{"limits", "get", "../x"}, 1},
		{[]string{"key", "show", "api"}, 1},
		{[]string{"key", "reset", "a/b", "k/1"}, 1},
		{[]string{"key", "show", "api", ""}, 1},
		{[]string{"limits", "rm", "api", "--key", "a\xff"}, 1},
		{[]string{"validate"}, 1},
		{[]string{"validate", "missing.yaml"}, 1},
	} {
		var out, errs bytes.Buffer
		code := run(t.Context(), c.args, &out, &errs)
		got := errs.String()
		if code != c.code || out.Len() > 0 || !strings.HasPrefix(got, "tokenring: ") || strings.Count(got, "\n") != 1 {
			t.Errorf("%q: exit code %d, output %q, want %d", c.args, code, got, c.code)
		}
		golden.Text(t, strings.Join(c.args, " "), got, limits.NamesAllowed, "NAMES")
	}
}
