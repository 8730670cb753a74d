//go:build linux

package gateways

import (
	"fmt"
	"net"
	"net/http"
	"strings"
	"testing"
	"time"

	"github.com/tokenring/tokenring/test/harness"
	"github.com/tokenring/tokenring/test/packages"
)

// saasMiddleware runs the service of each framework. test/clients has the tests of the middleware itself.
func saasMiddleware(t *testing.T, p packages.Project) {
	packages.NeedExpress(t)
	// The rates do not refill during the test, and the billing day is two weeks away.
	term := projectTerminal(t, p, strings.ReplaceAll(examples(t, "SaaS plans")[0], "/s", "/24h"))
	term.run(t, "tokenring limits set default --rate 1/h --burst 10")
	end := time.Now().UTC().AddDate(0, 0, 14)
	express := replaced(t, program(t, "express_app.cjs"), "billingDay: 17", fmt.Sprint("billingDay: ", end.Day()))
	term.save(t, "plans.py", replaced(t, program(t, "plans.py"), "billing_day=17", fmt.Sprint("billing_day=", end.Day())))
	term.saveProgram(t, "flask_app.py", program(t, "flask_app.py"))
	term.saveProgram(t, "fastapi_app.py", program(t, "fastapi_app.py"))

	for i, command := range []string{
		"python3 -m flask --app flask_app run --port 3000", "python3 -m uvicorn fastapi_app:app --port 3000", "node app.cjs",
	} {
		addr := term.serve(t, command, express)
		allowed := func(header string) (count int) {
			for range 30 {
				if sendRaw(t, fmt.Sprint("127.0.40.", i+1), addr, "GET /", header).Status == http.StatusOK {
					count++
				}
			}
			return count
		}
		if pro, unknown := allowed("X-Api-Key: secret-1"), allowed("X-Api-Key: acme"); pro != 30 || unknown != 5 {
			t.Errorf("%s: of 30 requests, a customer with the pro plan got %d and a stranger %d, expected 30 and 5", command, pro, unknown)
		}
		for n := 0; n < 3 && strings.Contains(command, "fastapi"); n++ {
			if got := sendRaw(t, "127.0.41.1", addr, "GET /export"); got.Status != []int{200, 200, 429}[n] || len(got.Header["Ratelimit"]) != 2 {
				t.Errorf("export %d got %d %v", n+1, got.Status, got.Header)
			}
		}
	}
	term.run(t, "tokenring usage monthly -o csv > usage.csv")
	rows := term.readCSV(t, "usage.csv")
	for _, row := range rows {
		if row["key"] == "acme" && row["used"] == "90" && strings.HasPrefix(row["period_end"], end.Format(time.DateOnly)) {
			return
		}
	}
	t.Errorf("the usage is %v, expected 90 for acme until %s", rows, end.Format(time.DateOnly))
}

// serve runs a service whose command or whose program app.cjs has the port 3000, and returns its address.
func (term terminal) serve(t *testing.T, command, express string) string {
	addr := harness.FreeAddr(t)
	_, port, _ := net.SplitHostPort(addr)
	term.saveProgram(t, "app.cjs", replaced(t, express, "3000", port))
	args := append(append([]string{"-C", term.dir}, term.env...), strings.Fields(strings.Replace(command, "3000", port, 1))...)
	run(t, t.TempDir(), "env", args)
	waitListening(t, command, addr)
	return addr
}
