package main

import (
	"bytes"
	"context"
	"encoding/json"
	"fmt"
	"log"
	"net"
	"regexp"
	"slices"
	"strings"
	"testing"
	"time"

	"google.golang.org/grpc/grpclog"

	"github.com/tokenring/tokenring/test/support/redistest"
	"github.com/tokenring/tokenring/test/support/wait"
)

// A logLine has the fields of a line in the JSON format that tests look at.
type logLine struct{ Level, Msg, ID, Error, Drain string }

// jsonLines fails the test unless every line of a log is JSON.
func jsonLines(t *testing.T, text string) (lines []logLine) {
	t.Helper()
	for line := range strings.Lines(text) {
		var l logLine
		if err := json.Unmarshal([]byte(line), &l); err != nil || l.Level == "" || l.Msg == "" {
			t.Fatalf("%q is not a log line in JSON: %v", line, err)
		}
		lines = append(lines, l)
	}
	return lines
}

// serveOnLoopback runs a node until stop is called, which returns its log.
func serveOnLoopback(t *testing.T, flags ...string) (admin string, stop func() string) {
	t.Helper()
	admin = unusedAddr(t)
	_, stop = serveLogged(t, unusedAddr(t), admin, flags...)
	return admin, stop
}

// serveLogged is serveOnLoopback with given addresses. It also returns the log while it grows.
func serveLogged(t *testing.T, http, admin string, flags ...string) (log *buffer, stop func() string) {
	t.Helper()
	ctx, cancel := context.WithCancel(t.Context())
	out, ended := &buffer{}, make(chan int, 1)
	args := strings.Fields("serve --id a --drain 0s --grpc 127.0.0.1:0 --gossip 127.0.0.1:0 --peer 127.0.0.1:0")
	go func() {
		ended <- run(ctx, slices.Concat(args, []string{"--http", http, "--admin", admin}, flags), out, out)
	}()
	wait.For(t, 30*time.Second, "the start", func() bool { return len(ended) > 0 || ready(ctx, http) == nil })
	return out, func() string {
		cancel()
		if code := <-ended; code != 0 {
			t.Errorf("exit code %d, log:\n%s", code, out)
		}
		return out.String()
	}
}

func TestJSONLogIncludesLibraries(t *testing.T) {
	_, stop := serveOnLoopback(t, "--log-format", "json", "--log-level", "debug")
	log.Print("http: two\nlines")
	grpclog.Component("core").Error("failed: badly")
	grpclog.Warning("ERROR: from a client")
	lines := jsonLines(t, stop())
	for _, want := range []logLine{
		{Level: "WARN", Msg: "http: two\nlines", ID: "a"},
		{Level: "ERROR", Msg: "[core] failed: badly", ID: "a"},
		{Level: "DEBUG", Msg: "ERROR: from a client", ID: "a"},
		{Level: "INFO", Msg: "leaving", ID: "a", Drain: "0s"},
	} {
		if !slices.Contains(lines, want) {
			t.Errorf("%+v is missing from %+v", want, lines)
		}
	}
}

func TestFinalErrorInJSON(t *testing.T) {
	t.Chdir(t.TempDir())
	file(t, "json.yaml", "log-format: json\nreplicas: 2")
	file(t, "broken.yaml", "nonsense: 1")
	file(t, "limits.yaml", "limits: [{name: a, rate: x}, {name: b, rate: y}]")
	for _, c := range []struct{ line, environ, want string }{
		{"serve --log-format json --limits limits.yaml", "", "limits[1].rate"},
		{"serve --config json.yaml", "", "json.yaml:2: replicas"},
		{"serve --config broken.yaml --log-format json", "", "broken.yaml:1"},
		{"serve --config broken.yaml", "TOKENRING_LOG_FORMAT=json", "broken.yaml:1"},
		{"ratelimit", "LOG_FORMAT=JSON PORT=x", "PORT: "},
		{"serve", "RUNTIME_ROOT=. TOKENRING_LOG_FORMAT=json PORT=x", "PORT: "},
	} {
		t.Run(c.line, func(t *testing.T) {
			for e := range strings.FieldsSeq(c.environ) {
				name, value, _ := strings.Cut(e, "=")
				t.Setenv(name, value)
			}
			var out bytes.Buffer
			code := run(t.Context(), strings.Fields(c.line), &out, &out)
			if lines := jsonLines(t, out.String()); code != 1 || len(lines) != 1 || !strings.Contains(lines[0].Error, c.want) {
				t.Errorf("exit code %d, log %s, want one line with %s", code, &out, c.want)
			}
		})
	}
}

// With JSON, cluster adds no prefix to the lines of its nodes, and writes its own as JSON too.
func TestClusterPassesLogFlagsOn(t *testing.T) {
	local := freeCluster(t, 1)
	cmd, out := startParent(t, local, "well", "--log-format", "json", "--log-level", "warn")
	out.expect(t, lastWords)
	die(t, local[0])
	if err := cmd.Wait(); message(err) != "exit status 1" {
		t.Errorf("error %v", err)
	}
	node, rest, _ := strings.Cut(out.String(), "\n") // a fake node prints its arguments
	if !strings.HasPrefix(node, "serve --id node-1 ") || !strings.Contains(node, " --log-format json --log-level warn ") {
		t.Errorf("the line of the node is %q", node)
	}
	_, rest, _ = strings.Cut(rest, lastWords)
	_, rest, _ = strings.Cut(rest, "\n\n")
	want := []logLine{{Level: "ERROR", Msg: "node exited", ID: "node-1"}, {Level: "ERROR", Msg: "exiting", Error: "all nodes have exited"}}
	if got := jsonLines(t, rest); !slices.Equal(got, want) {
		t.Errorf("logged %+v, want %+v", got, want)
	}
}

// Audit lines are written at every level, and a key cannot forge one.
func TestAuditAtLevelError(t *testing.T) {
	const token = "3f9a1c7e5b2d8046e1a7c39b"
	t.Chdir(t.TempDir())
	file(t, "tokens.yaml", "tokens: [{name: support, token: "+token+", may: [admin, key]}]")
	t.Setenv(tokenVariable, token)
	resp := unusedAddr(t)
	admin, stop := serveOnLoopback(t, "--log-level", "error", "--tokens", "tokens.yaml", "--resp", resp)
	if code, _, errs := runAt(t, admin, "--admin", "key", "reset", "default", "a\nb"); code != 0 {
		t.Error(errs)
	}
	conn, err := net.Dial("tcp", resp)
	if err != nil {
		t.Fatal(err)
	}
	defer conn.Close()
	redistest.NewWire(t, conn).Expect("AUTH "+token+" -> +OK", "CL.THROTTLE used 4 1 3600 -> [0 5 4 -1 3600]", "DEL used unused -> 1")
	const who = `^time=\S+ level=INFO msg=audit id=a via=%s remote=127.0.0.1:\d+ token=support action=key.reset %s$`
	want := []string{
		fmt.Sprintf(who, "admin", `limit=default key="a\\nb" old="used 0 of 10" new="used 0 of 10"`),
		fmt.Sprintf(who, "resp", `limit="redis db 0" key=used old="full in (1h|59m)\S+" new="full in 0s"`),
	}
	got := strings.Split(strings.TrimSpace(stop()), "\n")
	if !slices.EqualFunc(got, want, func(line, pattern string) bool { return regexp.MustCompile(pattern).MatchString(line) }) {
		t.Errorf("logged\n%s\nwant\n%s", strings.Join(got, "\n"), strings.Join(want, "\n"))
	}
}
