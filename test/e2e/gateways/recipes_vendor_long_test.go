//go:build linux && long

package gateways

import (
	"fmt"
	"io"
	"net/http"
	"net/http/httptest"
	"os"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/tokenring/tokenring/test/internal/packages"
	"github.com/tokenring/tokenring/test/support/harness"
)

// A scriptedVendor echoes a prompt, unless that names a failure.
type scriptedVendor struct {
	mu    sync.Mutex
	calls map[string][]time.Time // by prompt
}

func (v *scriptedVendor) ServeHTTP(w http.ResponseWriter, r *http.Request) {
	body, _ := io.ReadAll(r.Body) // a worker would fail too
	prompt := string(body)
	v.mu.Lock()
	defer v.mu.Unlock()
	v.calls[prompt] = append(v.calls[prompt], time.Now())
	switch attempt := len(v.calls[prompt]); {
	case prompt == "429" && attempt <= 2:
		w.WriteHeader(http.StatusTooManyRequests)
	case prompt == "503" && attempt == 1:
		w.Header().Set("Retry-After", "2")
		w.WriteHeader(http.StatusServiceUnavailable)
	case prompt == "529" && attempt == 1:
		w.Header().Set("Retry-After-Ms", "1")
		w.WriteHeader(529)
	case prompt == "unix" && attempt == 1:
		w.Header().Set("Retry-After", "1700000000")
		w.WriteHeader(http.StatusTooManyRequests)
	case prompt == "skew" && attempt == 1:
		now := time.Now().UTC().Add(time.Hour)
		w.Header().Set("Date", now.Format(http.TimeFormat))
		w.Header().Set("Retry-After", now.Add(time.Second).Format(http.TimeFormat))
		w.WriteHeader(http.StatusTooManyRequests)
	case prompt == "400":
		w.WriteHeader(http.StatusBadRequest)
	case prompt == "cut":
		panic(http.ErrAbortHandler)
	}
	fmt.Fprint(w, prompt)
}

// lastGap returns the time between the last two calls with a prompt.
func (v *scriptedVendor) lastGap(prompt string) time.Duration {
	v.mu.Lock()
	defer v.mu.Unlock()
	calls := v.calls[prompt]
	return calls[len(calls)-1].Sub(calls[len(calls)-2])
}

// Fleets of these workers are tested in the parent directory.
func TestRecipeWorkerHandlesEachResponse(t *testing.T) {
	t.Parallel()
	for file, command := range map[string]string{"worker.py": "python3 worker.py", "worker.mjs": "node worker.mjs", "worker/main.go": "./worker"} {
		t.Run(file, func(t *testing.T) {
			t.Parallel()
			term, v := installWorker(t, file)
			worker := "timeout 60 " + command + " prompts"
			wantDailyUsage(t, term, worker)
			for _, status := range []string{"429", "503"} {
				if gap := v.lastGap(status); gap < 2*time.Second {
					t.Errorf("the last retry after a %s came after %v, expected 2 s", status, gap)
				}
			}

			// The day's tokens are used up, and a reset stands in for midnight.
			term.save(t, "prompts", "one")
			out := term.run(t, "tokenring limits set daily --quota 2000/day >&2; mkfifo log; "+worker+` 2>log &
				exec <log; read -r; echo waits; tokenring key reset daily vendor >&2; wait $!`)
			if string(out) != "waits\none\n" {
				t.Errorf("at the daily limit, the worker printed %q", out)
			}
			// One Ctrl-C ends a worker that waits. With --foreground, timeout passes the signal on only once.
			// The shell makes a background job ignore SIGINT, and a recent timeout keeps it that way, so env restores the signal.
			term.run(t, "tokenring limits set daily --quota 1500/day; env --default-signal=INT timeout --foreground -s KILL 60 "+command+` prompts 2>log &
				exec <log; read -r; kill -INT $!; wait $! && exit 1; test $? = 130`)
			term.run(t, "tokenring limits set daily --quota 999/day; "+worker+" && exit 1; test $? = 1") // below the estimate
			term.run(t, "tokenring limits rm daily; "+worker)
		})
	}
}

func installWorker(t *testing.T, file string) (terminal, *scriptedVendor) {
	atNoon := fmt.Sprintf("/day, timezone: Etc/GMT%+d}", time.Now().UTC().Hour()-12) // no day ends during the test
	limits := replaced(t, examples(t, "Workers under a vendor's two limits")[0], "/day}", atNoon)
	term := projectTerminal(t, packages.Linked(t, t.TempDir()), limits)
	v := &scriptedVendor{calls: map[string][]time.Time{}}
	server := httptest.NewServer(v)
	t.Cleanup(server.Close)
	source := replaced(t, program(t, file), "https://vendor.example", server.URL)
	if strings.HasSuffix(file, ".go") {
		term.save(t, "main.go", replaced(t, source, `127.0.0.1:8081"}`, term.node.GRPC+`"}, Timeout: time.Minute`))
		term.build(t, "worker")
	} else {
		term.saveProgram(t, file, source)
	}
	return term, v
}

// wantDailyUsage expects each response to be printed, or its prompt to be named in an error, and its usage to be counted.
func wantDailyUsage(t *testing.T, term terminal, worker string) {
	const estimate = 1000 // and a quarter of the prompt's bytes
	var before int64
	for _, c := range []struct {
		prompts string
		used    int64
		fails   bool
	}{
		{`{"usage":{"prompt_tokens":3,"completion_tokens":4,"total_tokens":7}}`, 7, false},
		{`{"usage":{"input_tokens":1000,"output_tokens":500}}`, 1500, false},
		{"ok\n{}\n[]\n" + `{"usage":null}` + "\n" + `{"usage":{"total_tokens":-1}}`, 5*estimate + 3 + 7, false},
		{`{"usage":{"prompt_tokens":3,"completion_tokens":4,"total_tokens":null}}`, 7, false},
		{`{"usage":{"input_tokens":3,"cache_creation_input_tokens":500,"cache_read_input_tokens":90}}`, 503, false},
		{"429\n503\n529\nunix\nskew", 5*estimate + 2, false},
		{"\n400\nok", 0, true},
		{"\ncut\nok", estimate, true},
	} {
		term.save(t, "prompts", c.prompts)
		if c.fails {
			term.run(t, worker+" 2>errors && exit 1; grep prompts:2: errors")
		} else if out := string(term.run(t, worker)); out != c.prompts+"\n" {
			t.Fatalf("%q: the worker printed %q", c.prompts, out)
		}
		day, err := term.node.Check(t.Context(), harness.Check{Limit: "daily", Key: "vendor", DryRun: true})
		if err != nil || day.Used-before != c.used {
			t.Errorf("%q used %d tokens, expected %d: %v", c.prompts, day.Used-before, c.used, err)
		}
		before = day.Used
	}
}

func TestRecipeWaitInGo(t *testing.T) {
	t.Parallel()
	v := newVendor(t, "")
	v.term.save(t, "main.go", replaced(t, v.calledBy(t, program(t, "orders/main.go")), "127.0.0.1:8081", v.term.node.GRPC))
	v.term.build(t, "worker")
	v.wantPaced(t, func() { v.term.run(t, "./worker") })
}

// build compiles main.go against this module.
func (term terminal) build(t *testing.T, binary string) {
	module, err := os.Getwd()
	if err != nil {
		t.Fatal(err)
	}
	term.run(t, fmt.Sprintf(`go -C %q build -ldflags "-s -w" -o "$PWD/%s" "$PWD/main.go"`, module, binary))
}
