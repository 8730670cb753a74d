package manual

import (
	_ "embed"
	"fmt"
	"os/exec"
	"regexp"
	"strings"
	"syscall"
	"testing"
	"time"
)

//go:embed prelude.sh
var prelude string

// A step is a piece of shell code. Without an expected output, each of its commands has to succeed.
type step struct {
	code, output string
}

// steps returns what a reader does with a block: run it, or save it under the name in its first line.
func (b Block) steps() (all []step) {
	switch name := regexp.MustCompile(`^# ([\w.-]+\.yaml)\n`).FindStringSubmatch(b.Text); {
	case name != nil:
		return []step{{code: fmt.Sprintf("cat >%s <<'END'\n%sEND", name[1], b.Text)}}
	case b.Language == "sh":
		return []step{{code: b.Text}}
	case b.Language != "console":
		return nil
	}
	for line := range strings.Lines(b.Text) {
		if typed, ok := strings.CutPrefix(line, "$ "); ok {
			all = append(all, step{code: typed})
		} else {
			all[len(all)-1].output += line
		}
	}
	return all
}

// Runnable reports whether [Run] does anything with the block.
func (b Block) Runnable() bool { return b.steps() != nil }

// servers are the commands that a reader leaves running in another terminal. A node replaces the one before it.
var servers = []struct{ command, before, after string }{
	{"(?:tokenring cluster|make run)", `stop_node; : >"$_log"`, `_node=$!; await grep -q 'nodes are ready' "$_log"`},
	{"make example", `stop_node; : >"$_log"`, `_node=$!; await grep -q 'example is ready' "$_log"`},
	{"tokenring serve", "stop_node", "_node=$!; await tokenring health"},
	{"nginx", ":", "await listening 8000"},
	{"python3 -m http.server", ":", "await listening 3000"},
	{"bin/tokenring proxy", "stop_node", "_node=$!; await listening 8077"},
	{"redis-server", ":", "await listening 6379"},
}

// inBackground makes the code start its servers in the background, and wait until they are ready.
func inBackground(code string) string {
	code = strings.ReplaceAll(code, "\\\n", " ")
	for _, s := range servers {
		code = regexp.MustCompile(`(?m)^((?:\w+=\S+ +)*`+s.command+`.*?)( &)?$`).ReplaceAllStringFunc(code, func(line string) string {
			return fmt.Sprintf(`%s; %s >>"$_log" 2>&1 & %s`, s.before, strings.TrimSuffix(line, " &"), s.after)
		})
	}
	return code
}

// varying matches what differs between two runs: times, and durations that the clock determines.
var varying = regexp.MustCompile(`(?:at )?\d{4}-\d\d-\d\d[T ][\d:]+(?: ?[A-Z]+| [+-]\d+)|(?:(_after_ms":)|\bin )\d[\w.]*`)

func normalize(output string) string {
	return strings.Join(strings.Fields(varying.ReplaceAllString(output, "${1}…")), " ")
}

// Run runs the setup and the blocks in a shell, which needs a network of its own, tokenring on its path, and a directory with a
// copy of docs/gateways. The command must lack only the argument of bash -c. Run returns what the commands have printed.
func Run(t *testing.T, shell *exec.Cmd, setup string, blocks []Block) string {
	t.Helper()
	steps := []step{{code: setup + "\n:"}}
	for _, b := range blocks {
		steps = append(steps, b.steps()...)
	}
	script := prelude
	for _, s := range steps {
		tolerate := map[bool]string{true: " || :"}[s.output != ""] // a denied check exits with 1
		script += fmt.Sprintf("echo @@step\n{\n%s\n}%s\nsettle\n", inBackground(s.code), tolerate)
	}
	var out strings.Builder
	shell.Args, shell.Stdout, shell.Stderr = append(shell.Args, script), &out, &out
	shell.SysProcAttr.Cloneflags |= syscall.CLONE_NEWPID
	if err := shell.Start(); err != nil {
		t.Fatal(err)
	}
	defer time.AfterFunc(3*time.Minute, func() { _ = shell.Process.Kill() }).Stop()
	err := shell.Wait()
	printed, log, _ := strings.Cut(out.String(), "@@log")
	outputs := strings.Split(printed, "@@step\n")
	if err != nil || outputs[0] != "" || len(outputs) != 1+len(steps) {
		t.Fatalf("the shell ended early (%v):\n%s", err, &out)
	}
	for i, s := range steps {
		if got := outputs[1+i]; strings.Contains(got, "@@failed") || s.output != "" && normalize(got) != normalize(s.output) {
			t.Errorf("$ %s%s\nexpected, as the manual says:\n%s", s.code, got, s.output)
		}
	}
	if t.Failed() {
		t.Logf("the servers printed:%s", log)
	}
	return printed
}
