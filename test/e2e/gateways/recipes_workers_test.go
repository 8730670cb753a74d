//go:build linux

package gateways

import (
	"fmt"
	"net"
	"net/http"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/tokenring/tokenring/test/internal/packages"
	"github.com/tokenring/tokenring/test/support/harness"
)

// A vendor stands in for the one of the recipes. Its rate is so low that workers who do not wait are too fast even on a
// busy machine.
type vendor struct {
	*recorder
	term terminal
}

const vendorSlot = 200 * time.Millisecond

func newVendor(t *testing.T, moreFields string) vendor {
	limits := replaced(t, examples(t, "Workers under a vendor's rate")[0], "rate: 50/s", fmt.Sprint("rate: 1/", vendorSlot))
	return vendor{startRecorder(t), newTerminal(t, limits+moreFields)}
}

// calledBy returns an example with the address of this vendor.
func (v vendor) calledBy(t *testing.T, example string) string {
	return replaced(t, example, "https://vendor.example", "http://"+v.addr)
}

// wantPaced expects five requests from work, each no earlier than its turn. It takes the first turn itself, which shows
// that all recipes share one bucket.
func (v vendor) wantPaced(t *testing.T, work func()) {
	t.Helper()
	const orders = 5
	begin := time.Now()
	if _, err := v.term.node.Check(t.Context(), harness.Check{Limit: "vendor", Key: "acme"}); err != nil {
		t.Fatal(err)
	}
	work()
	requests := v.taken()
	for i, r := range requests {
		if after, turn := r.at.Sub(begin), time.Duration(i+1)*vendorSlot; after < turn {
			t.Errorf("%s arrived after %v, before its turn at %v", r.uri, after, turn)
		}
	}
	if len(requests) != orders {
		t.Errorf("%d requests arrived, expected %d", len(requests), orders)
	}
	for line := range strings.Lines(v.term.node.Operate(http.MethodGet, "/metrics", "")) {
		if strings.HasPrefix(line, "tokenring_checks_total{") && strings.Contains(line, `"denied"`) && !strings.HasSuffix(line, " 0\n") {
			t.Errorf("workers have polled instead of reserving: %s", line)
		}
	}
}

func TestRecipeWaitInAShellScript(t *testing.T) {
	server{program: "curl"}.need(t)
	t.Parallel()
	v := newVendor(t, "")
	v.wantPaced(t, func() { v.term.run(t, v.calledBy(t, examples(t, "Wait in a shell script")[0])) })
}

func TestRecipeWaitOverHTTP(t *testing.T) {
	t.Parallel()
	v := newVendor(t, "")
	v.term.env = packages.Linked(t, v.term.dir).Env
	v.term.saveProgram(t, "worker.py", v.calledBy(t, program(t, "orders.py")))
	v.wantPaced(t, func() { v.term.run(t, "python3 worker.py") })

	// With a queue that is always too long, the worker sleeps for the retry time. It gives up if no token will come.
	v.term.run(t, "tokenring limits set vendor --max-wait 1ms; python3 worker.py")
	if got := len(v.taken()); got != 5 {
		t.Errorf("%d requests arrived after denials, expected 5", got)
	}
	out := v.term.run(t, "tokenring limits set vendor --key acme --burst 0; ! python3 worker.py 2>&1")
	if !strings.Contains(string(out), "RateLimited") || len(v.taken()) > 0 {
		t.Errorf("a blocked worker printed %s, expected RateLimited and no request", out)
	}
}

func TestRecipeWaitAndPauseInAShellScript(t *testing.T) {
	term := newTerminal(t, examples(t, "Workers under a vendor's two limits")[0])
	term.run(t, inlineCode(t, "vendors.md", "tokenring check requests,tokens"))
	term.run(t, inlineCode(t, "vendors.md", "tokenring check tokens"))
	if a, err := term.node.Check(t.Context(), harness.Check{Limit: "tokens", Key: "vendor"}); err != nil || a.Allowed {
		t.Errorf("during the pause: %+v, %v", a, err)
	}
}

func TestRecipeWaitAtAGateway(t *testing.T) {
	caddy := servers[1]
	caddy.need(t)
	t.Parallel()
	v, addr := newVendor(t, examples(t, "Wait at a gateway")[0]), harness.FreeAddr(t)
	_, port, _ := net.SplitHostPort(addr)
	path := v.term.save(t, "vendor.Caddyfile", replaced(t, v.calledBy(t, program(t, "vendor.Caddyfile")), ":8000", ":"+port))
	run(t, v.term.dir, caddy.path(), []string{"run", "--config", path, "--adapter", "caddyfile"})
	waitListening(t, caddy.program, addr)
	v.wantPaced(t, func() {
		var workers sync.WaitGroup
		for i := range 5 {
			// Neither its address nor its headers give a worker a bucket of its own.
			worker := newClient(t, fmt.Sprint("127.0.40.", i+1))
			workers.Go(func() {
				if got := worker.get("http://"+addr+"/orders?max_wait_ms=0", "X-Account", fmt.Sprint(i)); got.Status != http.StatusOK {
					t.Errorf("worker %d got %d", i, got.Status)
				}
			})
		}
		workers.Wait()
	})
}
