//go:build linux && long

package gateways

import (
	"fmt"
	"net"
	"net/http"
	"strings"
	"testing"
	"time"

	"github.com/tokenring/tokenring/test/internal/packages"
	"github.com/tokenring/tokenring/test/support/harness"
)

// saasMiddleware runs the service of each framework. test/e2e/clients has the tests of the middleware itself.
func saasMiddleware(t *testing.T, p packages.Project) {
	packages.NeedExpress(t)
	// The rates do not refill during the test, and the billing day is two weeks away.
	term := projectTerminal(t, p, strings.ReplaceAll(readDoc(t, "example/limits.yaml"), "/s", "/24h"))
	term.run(t, "tokenring limits set default --rate 1/h --burst 10")
	end := time.Now().UTC().AddDate(0, 0, 14)
	express := replaced(t, program(t, "express_app.cjs"), "billingDay: 17", fmt.Sprint("billingDay: ", end.Day()))
	term.saveExample(t, "")
	term.save(t, "plans.py", replaced(t, readDoc(t, "example/plans.py"), "billing_day=17", fmt.Sprint("billing_day=", end.Day())))
	term.saveProgram(t, "fastapi_app.py", program(t, "fastapi_app.py"))

	const pro, flask = "X-Api-Key: pro-key", "python3 -m flask --app app run --port 3000"
	services := map[string]string{} // the address of each command
	for i, command := range []string{flask, "python3 -m uvicorn fastapi_app:app --port 3000", "node app.cjs"} {
		addr := term.serve(t, command, express)
		services[command] = addr
		statuses := func(header string) map[int]int {
			counts := map[int]int{}
			for range 30 {
				counts[sendRaw(t, fmt.Sprint("127.0.40.", i+1), addr, "GET /hello", header).Status]++
			}
			return counts
		}
		if got := statuses(pro); got[http.StatusOK] != 30 {
			t.Errorf("%s: a customer with the pro plan got %v, expected 200 for all 30 requests", command, got)
		}
		if got := statuses("X-Api-Key: acme"); got[http.StatusUnauthorized] != 5 || got[http.StatusTooManyRequests] != 25 {
			t.Errorf("%s: a stranger got %v, expected 401 for 5 requests and 429 for 25", command, got)
		}
		for n := 0; n < 3 && strings.Contains(command, "fastapi"); n++ {
			if got := sendRaw(t, "127.0.41.1", addr, "GET /export", pro); got.Status != []int{200, 200, 429}[n] || len(got.Header["Ratelimit"]) != 2 {
				t.Errorf("export %d got %d %v", n+1, got.Status, got.Header)
			}
		}
	}
	term.run(t, "tokenring usage monthly -o csv > usage.csv")
	rows := term.readCSV(t, "usage.csv")
	if len(rows) != 1 || rows[0]["key"] != "acme" || rows[0]["used"] != "92" || !strings.HasPrefix(rows[0]["period_end"], end.Format(time.DateOnly)) {
		t.Errorf("the usage is %v, expected only 92 for acme until %s", rows, end.Format(time.DateOnly))
	}

	term.run(t, "tokenring key reset per-second acme\n"+aimedAt(t, examples(t, "Bill a route")[3], services[flask]))

	term.node.Kill()
	for command, addr := range services {
		if got := sendRaw(t, "127.0.41.2", addr, "GET /hello", pro); got.Status != http.StatusTooManyRequests {
			t.Errorf("%s: without a node, a billed request got %d, expected 429", command, got.Status)
		}
	}
	if got := sendRaw(t, "127.0.41.2", services[flask], "GET /invoice", pro); got.Status != http.StatusServiceUnavailable {
		t.Errorf("without a node, the invoice got %d, expected 503", got.Status)
	}
}

// serve runs a service whose command or whose program app.cjs has the port 3000, and returns its address.
func (term terminal) serve(t *testing.T, command, express string) string {
	addr := harness.FreeAddr(t)
	_, port, _ := net.SplitHostPort(addr)
	term.saveProgram(t, "app.cjs", replaced(t, express, "3000", port))
	term.start(t, strings.Replace(command, "3000", port, 1), addr)
	return addr
}

// start runs a service until the test ends, and waits until it listens.
func (term terminal) start(t *testing.T, command, addr string) {
	args := append(append([]string{"-C", term.dir}, term.env...), strings.Fields(command)...)
	run(t, t.TempDir(), "env", args)
	waitListening(t, command, addr)
}

// startOnPort starts a service whose command lacks only the port, and returns its address.
func (term terminal) startOnPort(t *testing.T, command string) string {
	addr := harness.FreeAddr(t)
	_, port, _ := net.SplitHostPort(addr)
	term.start(t, command+port, addr)
	return addr
}
