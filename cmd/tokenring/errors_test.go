package main

import (
	"bytes"
	"strings"
	"testing"

	"github.com/tokenring/tokenring/node/limits"
)

// Errors in a command line are printed as one line, and the command has the right exit code. Cobra finds most
// of them.
func TestBadCommandLines(t *testing.T) {
	for _, c := range []struct {
		args []string
		code int
		want string
	}{
		{[]string{"serve", "--frobnicate"}, 1, "unknown flag: --frobnicate: see tokenring serve --help"},
		{[]string{"serve", "--limit", "x"}, 1, "unknown flag: --limit: did you mean --limits?"},
		{[]string{"cluster", "--limits", "x"}, 1, "--limits is a flag of the nodes: expected it after --, as in tokenring cluster -- --limits VALUE"},
		{[]string{"cluster", "--node", "3"}, 1, "unknown flag: --node: did you mean --nodes?"},
		{[]string{"check", "k", "--adr=x"}, 2, "unknown flag: --adr: did you mean --addr?"},
		{[]string{"serve", "--id"}, 1, "flag needs an argument: --id"},
		{[]string{"serve", "now"}, 1, `unexpected argument "now": expected only flags`},
		{[]string{"serve", "--id=-"}, 1, `--id: "-" is not a name: ` + "expected " + limits.NamesAllowed},
		{[]string{"members", "x"}, 1, `unexpected argument "x": expected only flags`},
		{[]string{"members", "-o", "yaml"}, 1, `invalid argument "yaml" for "-o, --output" flag: expected text or json`},
		{[]string{"members", "--admin", "h"}, 1, `invalid argument "h" for "--admin" flag: "h" is not an address: expected host:port or :port, port 0 to 65535`},
		{[]string{"health", "--addr", "h"}, 1, `invalid argument "h" for "--addr" flag: "h" is not an address: expected host:port or :port, port 0 to 65535`},
		{[]string{"check", "k", "--addr", "https://h:1"}, 2,
			`invalid argument "https://h:1" for "--addr" flag: "https://h:1" is not an address: omit https://, and for TLS set TOKENRING_CA to the CA file`},
		{[]string{"check"}, 2, "wrong number of arguments, 0: expected tokenring check LIMIT KEY or tokenring check KEY --limit LIMIT"},
		{[]string{"check", "a", "b", "c"}, 2, "wrong number of arguments, 3: expected tokenring check LIMIT KEY"},
		{[]string{"check", "a", "b", "--limit", "c"}, 2, "the limit is given twice"},
		{[]string{"check", "a", "--charge", "false"}, 2, `unexpected argument "false": expected --charge=false`},
		{[]string{"key", "show", "a,b", "k"}, 1, `"a,b" is not a name`},
		{[]string{"check", "a", "--nope"}, 2, "unknown flag: --nope"},
		{[]string{"check", "a", "--cost", "x"}, 2, `invalid argument "x" for "--cost" flag: `},
		{[]string{"check", "a", "-o", ""}, 2, `invalid argument "" for "-o, --output" flag: expected text or json`},
		{[]string{"check", "a\xff"}, 2, "limit and key must be valid UTF-8"},
		{[]string{"cluster", "x"}, 1, `unexpected argument "x": expected only flags`},
		{[]string{"cluster", "--nodes", "0"}, 1, "--nodes: 0 is out of range: expected 1 to 100"},
		{[]string{"nonsense"}, 1, `unknown command "nonsense" for "tokenring": see tokenring --help`},
		{[]string{"keys"}, 1, `unknown command "keys" for "tokenring": did you mean key?`},
		{[]string{"membrs", "--admin", "x"}, 1, `unknown command "membrs" for "tokenring": did you mean members?`},
		{[]string{""}, 1, `unknown command "" for "tokenring": see tokenring --help`},
		{[]string{"completion", "powershel"}, 1, `unknown command "powershel" for "tokenring completion": did you mean powershell?`},
		{[]string{"serv", "--help"}, 1, `unknown command "serv" for "tokenring": did you mean serve?`},
		{[]string{"limits", "gte", "-h"}, 1, `unknown command "gte" for "tokenring limits": did you mean get?`},
		{[]string{"help", "serv"}, 1, `unknown command "serv" for "tokenring": did you mean serve?`},
		{[]string{"help", "limits", "gte"}, 1, `unknown command "gte" for "tokenring limits": did you mean get?`},
		{[]string{"--nope"}, 1, "unknown flag: --nope: see tokenring --help"},
		{[]string{"limits", "gte", "-o", "json"}, 1, `unknown command "gte" for "tokenring limits": did you mean get?`},
		{[]string{"limits", "get", "a", "b"}, 1, "wrong number of arguments, 2: expected one NAME, or none for all"},
		{[]string{"limits", "get", "../x"}, 1, `"../x" is not a name: ` + "expected " + limits.NamesAllowed},
		{[]string{"key", "show", "api"}, 1, "wrong number of arguments, 1: expected tokenring key show LIMIT KEY"},
		{[]string{"key", "reset", "a/b", "k/1"}, 1, `"a/b" is not a name: ` + "expected " + limits.NamesAllowed},
		{[]string{"key", "show", "api", ""}, 1, `"" is not a key: expected 1 to 1024 bytes of UTF-8`},
		{[]string{"limits", "rm", "api", "--key", "a\xff"}, 1, `"a\xff" is not a key: expected 1 to 1024 bytes of UTF-8`},
		{[]string{"validate"}, 1, "wrong number of arguments, 0: expected tokenring validate PATH"},
		{[]string{"validate", "missing.yaml"}, 1, "read limits file: open missing.yaml: no such file or directory"},
	} {
		var out, errs bytes.Buffer
		code := run(t.Context(), c.args, &out, &errs)
		got := errs.String()
		if code != c.code || out.Len() > 0 || !strings.HasPrefix(got, "tokenring: "+c.want) || strings.Count(got, "\n") != 1 {
			t.Errorf("%q: exit code %d, output %q, want %d and %q", c.args, code, got, c.code, c.want)
		}
	}
}
