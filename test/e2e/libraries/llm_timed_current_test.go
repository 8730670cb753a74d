//go:build linux && current

package libraries

import (
	"fmt"
	"math"
	"net/http"
	"net/http/httptest"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/tokenring/tokenring/test/internal/fixture"
	"github.com/tokenring/tokenring/test/internal/speed"
	"github.com/tokenring/tokenring/test/support/harness"
	"github.com/tokenring/tokenring/test/support/wait"
)

const tokensPerCall = 300 // the recipes estimate over 1000

// complete streams a completion in the format of the API that was called.
func complete(w http.ResponseWriter, r *http.Request) {
	w.Header().Set("Content-Type", "text/event-stream")
	if strings.HasSuffix(r.URL.Path, "/chat/completions") {
		for _, data := range []string{
			`{"choices":[{"index":0,"delta":{"content":"Hello"},"finish_reason":"stop"}]}`,
			`{"choices":[],"usage":{"prompt_tokens":100,"completion_tokens":200,"total_tokens":300}}`, "[DONE]",
		} {
			fmt.Fprintf(w, "data: %s\n\n", data)
		}
		return
	}
	for _, event := range [][2]string{
		{"message_start", `,"message":{"type":"message","role":"assistant","content":[],"usage":{"input_tokens":100,"output_tokens":1}}`},
		{"content_block_start", `,"index":0,"content_block":{"type":"text","text":""}`},
		{"content_block_delta", `,"index":0,"delta":{"type":"text_delta","text":"Hello"}`},
		{"content_block_stop", `,"index":0`},
		{"message_delta", `,"delta":{"stop_reason":"end_turn"},"usage":{"output_tokens":200}`},
		{"message_stop", ""},
	} {
		fmt.Fprintf(w, "event: %s\ndata: {\"type\":%[1]q%s}\n\n", event[0], event[1])
	}
}

// withVendor returns a project whose SDKs call a handler, and the key of its calls.
func withVendor(t *testing.T, limits string, vendor http.HandlerFunc) (p project, key string) {
	server := httptest.NewServer(vendor)
	t.Cleanup(server.Close)
	p = newProject(t, limits)
	for _, name := range []string{"OPENAI", "ANTHROPIC"} {
		p.Env = append(p.Env, name+"_BASE_URL="+server.URL, name+"_API_KEY=test")
	}
	return p, server.Listener.Addr().String()
}

// workers saves the four recipes, and returns their commands. Each takes the number of calls.
func (p project) workers() (commands []string) {
	python, node := blocks(p.t, "llm.md", "Python", 3), blocks(p.t, "llm.md", "Node.js", 3)
	for i, name := range []string{"with_openai", "with_anthropic"} {
		p.save(name+".py", python[0]+python[i+1]+`
import sys
for _ in range(int(sys.argv[1])):
    print("".join(complete("model", [{"role": "user", "content": "Hi"}])), flush=True)
`)
		p.save(name+".mjs", node[0]+node[i+1]+`
for (let i = 0; i < process.argv[2]; i++) console.log((await Array.fromAsync(complete("model", [{ role: "user", content: "Hi" }]))).join(""));
`)
		commands = append(commands, "python3 "+name+".py ", "node "+name+".mjs ")
	}
	return commands
}

const asyncWorker = `import anthropic, asyncio, openai, tokenring

async def main():
    hooks = tokenring.AsyncClient(["http://127.0.0.1:8080"]).event_hooks("requests")
    first = openai.AsyncOpenAI(http_client=openai.DefaultAsyncHttpxClient(event_hooks=hooks)).chat.completions
    second = anthropic.AsyncAnthropic(http_client=anthropic.DefaultAsyncHttpxClient(event_hooks=hooks)).messages
    for api in first, second:
        raw = await api.with_raw_response.create(model="model", messages=[], max_tokens=1)
        print(raw.http_response.extensions["tokenring.result"].remaining)

asyncio.run(main())
`

// Every other attempt fails, so each call has one retry by the SDK.
func TestSDKsWaitForEachAttemptAndSettle(t *testing.T) {
	var attempts atomic.Int64
	limits := strings.NewReplacer("190k/m", "1/h", "475/m", "1/h").Replace(blocks(t, "llm.md", "Define the limits", 1)[0])
	p, key := withVendor(t, limits, func(w http.ResponseWriter, r *http.Request) {
		if attempts.Add(1)%2 == 1 {
			w.WriteHeader(http.StatusInternalServerError)
			return
		}
		complete(w, r)
	})
	for _, command := range p.workers() {
		got := p.run(command + "1")
		requests := 20 - fixture.Peek(t, p.node, "requests", key).Remaining
		failedEstimate := 8000 - fixture.Peek(t, p.node, "tokens", key).Remaining - tokensPerCall
		if got != "Hello" || requests != 2 || failedEstimate <= 1000 || failedEstimate > 1050 {
			t.Errorf("%s printed %q, and took %d requests and %d tokens beside its usage", command, got, requests, failedEstimate)
		}
		p.node.Command("key", "reset", "requests", key)
		p.node.Command("key", "reset", "tokens", key)
	}
	p.save("worker.py", asyncWorker)
	if got := p.run("python3 worker.py"); got != "18\n16" {
		t.Errorf("with asyncio, %q requests remain", got)
	}
}

// A vendor serves 40 calls per second, with a burst of two seconds' worth.
type vendor struct {
	mu              sync.Mutex // guards the rest
	full            time.Time  // when its bucket is full again
	downUntil       time.Time
	served, refused int
}

const perCall = time.Second / 40

func (v *vendor) serve(w http.ResponseWriter, r *http.Request) {
	v.mu.Lock()
	defer v.mu.Unlock()
	backlog := max(time.Until(v.full), 0)
	if retry := max(time.Until(v.downUntil), backlog-2*time.Second); retry > 0 {
		v.refused++
		w.Header().Set("Retry-After", fmt.Sprint(math.Ceil(retry.Seconds())))
		w.WriteHeader(http.StatusTooManyRequests)
		return
	}
	v.full = time.Now().Add(backlog + perCall)
	v.served++
	complete(w, r)
}

// measure refuses everything for a while, and then waits until so many calls are served.
func (v *vendor) measure(t *testing.T, outage time.Duration, calls int) (refused int, took time.Duration) {
	end := time.Now().Add(outage)
	v.mu.Lock()
	v.downUntil = end
	v.served, v.refused = 0, 0
	v.mu.Unlock()
	wait.For(t, 6*harness.Slow, "the calls", func() bool {
		v.mu.Lock()
		defer v.mu.Unlock()
		refused = v.refused
		return v.served >= calls
	})
	return refused, time.Since(end)
}

// Eight processes share limits that are 5 % below the vendor's, as in the guide.
func TestWorkersShareAVendor(t *testing.T) {
	const calls = 1000
	for binding, rates := range map[string]*strings.Replacer{
		"requests": strings.NewReplacer("190k/m", "100k/s", "475/m", "38/s"),
		"tokens":   strings.NewReplacer("190k/m", "11400/s", "475/m", "100/s"),
	} {
		t.Run(binding, func(t *testing.T) {
			var v vendor
			p, _ := withVendor(t, rates.Replace(blocks(t, "llm.md", "Define the limits", 1)[0]), v.serve)
			var outputs []func() string
			for _, command := range p.workers() {
				outputs = append(outputs, p.start(command+"10000"), p.start(command+"10000"))
			}
			for _, output := range outputs {
				wait.For(t, 4*harness.Slow, "a worker's first call", func() bool { return strings.Contains(output(), "Hello") })
			}
			refused, took := v.measure(t, 2*time.Second, calls)
			t.Logf("%d calls were refused, and %d served at %.1f %% of the vendor's limit", refused, calls, 100*float64(calls*perCall)/float64(took))
			if refused >= calls/100 {
				t.Error("expected under 1 % of refusals")
			}
			speed.Within(t, "the calls at 90 % of the vendor's limit", took, calls*perCall*10/9)
			for _, output := range outputs {
				if strings.Contains(output(), "Error") {
					t.Error("a worker has failed")
				}
			}
		})
	}
}
