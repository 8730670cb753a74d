//go:build linux && long

package gateways

import (
	"fmt"
	"io"
	"net"
	"net/http"
	"net/http/httptest"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"

	"github.com/tokenring/tokenring/test/support/harness"
	"github.com/tokenring/tokenring/test/support/wait"
)

// A guidedSite is the site of "Behind a gateway" in docs/proxy.md: a gateway, and two applications with a proxy each.
type guidedSite struct {
	addr    string
	cluster *harness.Cluster
	apps    []*httptest.Server
	served  atomic.Int64
}

func startGuidedSite(t *testing.T, s server, snippet string) *guidedSite {
	s.need(t)
	site := &guidedSite{addr: harness.FreeAddr(t), cluster: harness.New(t, harness.Config{
		Nodes: 2, Data: true, Flags: []string{"--trusted-proxies", "127.0.0.1", "--limit", "web,monthly"},
		Limits: `limits: [{name: web, rate: 1000000/s}, {name: monthly, quota: 1000000/876000h, keep_usage: 35d, identify: "header:X-Api-Key"}]`,
	})}
	first := harness.FreePorts(t, 2)
	snippet = strings.NewReplacer("10.0.0.", "127.0.4.", "8077", fmt.Sprint(first), "3000", fmt.Sprint(first+1)).Replace(snippet)
	for i, n := range site.cluster.Nodes() {
		l, err := net.Listen("tcp", fmt.Sprintf("127.0.4.%d:%d", i+1, first+1))
		if err != nil {
			t.Fatal(err)
		}
		app := &httptest.Server{Listener: l, Config: &http.Server{Handler: site}}
		app.Start()
		t.Cleanup(app.Close)
		site.apps = append(site.apps, app)
		n.From = fmt.Sprintf("127.0.4.%d:%d", i+1, first)
		n.Start("--to", app.URL)
	}
	site.cluster.WaitSettled(true)

	dir := readableDir(t)
	_, port, _ := net.SplitHostPort(site.addr)
	snippet = replaced(t, snippet, s.listen, fmt.Sprintf(s.local, port))
	switch s.program {
	case "nginx":
		writeFile(t, dir, "nginx-site.conf", snippet)
		s.files = s.files[:1]
		s.configure(t, dir, []map[string]string{{"/tmp/tokenring-nginx": ownPath(t, dir)}})
	case "caddy":
		writeFile(t, dir, s.files[0], "{\n\tadmin off\n}\n"+snippet)
	case "haproxy":
		writeFile(t, dir, s.files[0], "defaults\n mode http\n timeout client 30s\n timeout connect 5s\n timeout server 30s\n"+snippet)
	}
	run(t, dir, s.path(), append(slices.Clone(s.args), filepath.Join(dir, s.files[0])))
	waitListening(t, s.program, site.addr)
	return site
}

func (site *guidedSite) ServeHTTP(w http.ResponseWriter, r *http.Request) {
	if r.URL.Path != "/healthz" {
		site.served.Add(1)
	}
	w.Header()["X-Client"] = r.Header["X-Forwarded-For"]
}

func (site *guidedSite) expectInvoice(t *testing.T) {
	t.Helper()
	report := site.cluster.Nodes()[0].Command("usage", "monthly", "-o", "json")
	if want := fmt.Sprintf(`"used":%d,`, site.served.Load()); !strings.Contains(strings.ReplaceAll(report, " ", ""), want) {
		t.Errorf("expected %s in %s", want, report)
	}
	t.Logf("%d requests served", site.served.Load())
}

// post sends requests that no gateway may repeat, until stop is called.
func (site *guidedSite) post(t *testing.T, body string) (stop func()) {
	var stopped atomic.Bool
	var visitors sync.WaitGroup
	for range 4 {
		visitors.Go(func() {
			client := &http.Client{Transport: &http.Transport{}, Timeout: harness.Slow}
			defer client.CloseIdleConnections()
			for sent := 0; sent < 100_000 && !stopped.Load(); sent++ {
				r, _ := http.NewRequest("POST", "http://"+site.addr, strings.NewReader(body))
				r.Header.Set("X-Api-Key", "acme")
				res, err := client.Do(r)
				if err != nil {
					t.Error(err)
					return
				}
				_, _ = io.Copy(io.Discard, res.Body)
				_ = res.Body.Close()
				if res.StatusCode != 200 {
					t.Errorf("status %d", res.StatusCode)
					return
				}
			}
		})
	}
	return sync.OnceFunc(func() {
		stopped.Store(true)
		visitors.Wait()
	})
}

func TestProxyBehindAGateway(t *testing.T) {
	snippets := pageBlocks(t, "proxy.md")["Behind a gateway"][1:]
	for i, s := range servers {
		t.Run(s.program, func(t *testing.T) {
			site := startGuidedSite(t, s, snippets[i])
			const visitor, key = "127.0.3.3", "X-Api-Key: acme"
			if got := sendRaw(t, visitor, site.addr, "GET /", key, "X-Forwarded-For: 192.0.2.66").Header.Get("X-Client"); got != visitor {
				t.Errorf("the application sees the client %q, expected %s", got, visitor)
			}

			body := "order"
			if version, _ := exec.Command(s.path(), "version").Output(); s.program == "caddy" && strings.Contains(string(version), "2.6.") {
				body = "" // it closes the body when a connection is refused, and so cannot repeat the request
			}
			stop := site.post(t, body)
			defer stop()
			for i, n := range site.cluster.Nodes() {
				n.Leave()
				n.Restart("--to", site.apps[i].URL)
				site.cluster.WaitSettled(true)
				wait.For(t, harness.Slow, "the gateway to use the proxy again", func() bool {
					checks, _ := n.LookupMetric(`tokenring_checks_total{limit="monthly",result="allowed"}`)
					return checks > 0 || t.Failed()
				})
			}
			stop()
			site.expectInvoice(t)

			site.apps[0].Close()
			inARow := 0
			wait.For(t, harness.Slow, "50 requests in a row to succeed", func() bool {
				for ; inARow < 50; inARow++ {
					if status := sendRaw(t, visitor, site.addr, "GET /", key).Status; status != 200 {
						if s.program != "caddy" { // it repeats no request after a status, so it needs a health check first
							t.Fatalf("status %d while one application is dead", status)
						}
						inARow = 0
						return false
					}
				}
				return true
			})
			site.expectInvoice(t)
		})
	}
}
