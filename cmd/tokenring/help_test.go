package main

import (
	"bytes"
	"io"
	"slices"
	"strings"
	"testing"
	"unicode/utf8"

	"github.com/spf13/cobra"
	"github.com/spf13/pflag"

	"github.com/tokenring/tokenring/transport/admin"
)

// The help of every command fits a terminal, has examples that the command accepts, and explains the exit
// codes.
func TestHelp(t *testing.T) {
	var look func(c *cobra.Command)
	look = func(c *cobra.Command) {
		var out, errs bytes.Buffer
		args := append(strings.Fields(c.CommandPath())[1:], "--help")
		if code := run(t.Context(), args, &out, &errs); code != 0 || errs.Len() > 0 {
			t.Errorf("%q: exit code %d, errors %q", args, code, &errs)
		}
		for line := range strings.Lines(out.String()) {
			if utf8.RuneCountInString(strings.TrimSuffix(line, "\n")) > columns {
				t.Errorf("%q: a line is too long:\n%s", args, line)
			}
		}
		if !isGroup(c) && !strings.Contains(out.String(), "\nExit codes:\n  0 ") {
			t.Errorf("%q tells no exit codes", args)
		}
		c.Flags().VisitAll(func(f *pflag.Flag) {
			_, one := f.Value.(*address)
			_, several := f.Value.(*addresses)
			if (one || several) && !strings.Contains(out.String(), "\nEnvironment:\n  "+tokenVariable+" ") {
				t.Errorf("%q asks nodes, and does not tell how to be let in", args)
			}
		})
		if strings.Contains(out.String(), "[=true") {
			t.Errorf("%q shows the optional value of a boolean", args)
		}
		if c.Example == "" {
			t.Errorf("%q has no example", args)
		}
		for line := range strings.Lines(c.Example) {
			checkExample(t, line)
		}
		for _, sub := range c.Commands() {
			look(sub)
		}
	}
	look(newRoot())
}

// checkExample checks that each command in a line of shell exists and accepts its flags and arguments.
func checkExample(t *testing.T, line string) {
	t.Helper()
	for part := range strings.SplitSeq(line, "|") {
		part, _, _ = strings.Cut(part, ">")
		words := strings.Fields(part)
		if words[0] != "tokenring" {
			continue
		}
		c, args, err := newRoot().Find(words[1:])
		if err == nil {
			err = c.ParseFlags(args)
		}
		if err == nil && c.Flags().ArgsLenAtDash() < 0 {
			err = c.ValidateArgs(c.Flags().Args())
		}
		if err != nil {
			t.Errorf("%s: %v", strings.TrimSpace(line), err)
		}
	}
}

func TestCompletion(t *testing.T) {
	n := &fakeNode{status: 200, body: `{"limits":[{"name":"api"},{"name":"default"}]}`}
	addr := n.start(t)
	files, words := ":8", ":4" // last line of the answer: shells offer matching files, or only the words
	for _, c := range []struct{ line, want string }{
		{"limits get --admin " + addr + " ", "api default " + words},
		{"limits set --admin " + addr + " ", "api default " + words},
		{"limits rm --admin " + addr + " ", "api default " + words},
		{"key show --admin " + addr + " ", "api default " + words},
		{"key show --admin " + addr + " api ", words},
		{"limits get --admin " + unusedAddr(t) + " ", words},
		{"limits apply ", "yaml yml json " + files},
		{"validate ", "yaml yml json " + files},
		{"serve --limits ", "yaml yml json " + files},
		{"serve --config ", "yaml yml json " + files},
		{"serve --on-failure ", "allow deny local redis " + words},
		{"serve --log-level ", "debug info warn error " + words},
		{"cluster --log-format ", "text json " + words},
		{"serve --backend ", "cluster redis " + words},
		{"limits set api --on-failure ", "allow deny local redis default " + words},
		{"limits get -o ", "text json yaml " + words},
		{"members -o ", "text json " + words},
		{"bench --protocol ", "http grpc client " + words},
		{"check ", words},
	} {
		if got := completions(t, strings.Split(c.line, " ")...); got != c.want {
			t.Errorf("%s: %s, want %s", c.line, got, c.want)
		}
	}
	var help bytes.Buffer
	run(t.Context(), []string{"--help"}, &help, io.Discard)
	if !strings.Contains(help.String(), "\n  completion ") {
		t.Error("help hides the command that makes all this work")
	}
	for _, shell := range []string{"bash", "zsh", "fish"} {
		var script bytes.Buffer
		if code := run(t.Context(), []string{"completion", shell}, &script, io.Discard); code != 0 || script.Len() < 1000 {
			t.Errorf("%s: exit code %d, a script of %d bytes", shell, code, script.Len())
		}
	}
}

// A table fits a terminal even if ids are long, and shows those in its first column in full.
func TestLongNames(t *testing.T) {
	long := strings.Repeat("long-name.", 6) + "1234"
	table := newTable("ID", "STATE", "ADDR", "PARTITIONS", "SELF")
	table.row("node-1", "active", "10.0.0.1:7947", 1365, "self")
	table.row(long, "suspect", "10.0.0.2:7947", 7, "")
	want := "" +
		"ID      STATE    ADDR           PARTITIONS  SELF\n" +
		"node-1  active   10.0.0.1:7947        1365  self\n" +
		long + "\n" +
		"        suspect  10.0.0.2:7947           7\n"
	if got := table.String(); got != want {
		t.Errorf("table\n%s\nwant\n%s", got, want)
	}
	if got := short(long, 13); got != "long-n…e.1234" {
		t.Errorf("cut to %s", got)
	}
	ring := admin.RingView{Partitions: []admin.Partition{{Partition: 4092, Owner: long, Holder: long, Epoch: 12345, Role: "claiming", Heir: long, Buckets: 9999999}}}
	lines := strings.Split(listPartitions(&ring), "\n")
	if slices.ContainsFunc(lines, func(l string) bool { return utf8.RuneCountInString(l) > columns }) {
		t.Errorf("too wide:\n%s", listPartitions(&ring))
	}
}
