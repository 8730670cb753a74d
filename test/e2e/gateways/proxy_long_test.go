//go:build linux && long

package gateways

import (
	"fmt"
	"io"
	"net"
	"net/http"
	"net/http/httptest"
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
		Limits: `limits: [{name: web, rate: 1000000/s}, {name: monthly, quota: 1000000/876000h, keep_usage: 62d, identify: "header:X-Api-Key"}]`,
	})}
	for i, n := range site.cluster.Nodes() {
		app := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
			site.served.Add(1)
			fmt.Fprint(w, r.Header.Get("X-Forwarded-For"))
		}))
		t.Cleanup(app.Close)
		site.apps = append(site.apps, app)
		n.From = harness.FreeAddr(t)
		n.Start("--to", app.URL)
		snippet = replaced(t, snippet, fmt.Sprintf("10.0.0.%d:8077", i+1), n.From)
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

func (site *guidedSite) expectInvoice(t *testing.T) {
	t.Helper()
	report := site.cluster.Nodes()[0].Command("usage", "monthly", "-o", "json")
	if want := fmt.Sprintf(`"used":%d,`, site.served.Load()); !strings.Contains(strings.ReplaceAll(report, " ", ""), want) {
		t.Errorf("expected %s in %s", want, report)
	}
	t.Logf("%d requests served", site.served.Load())
}

// post sends requests that no gateway may repeat, until stop is called.
func (site *guidedSite) post(t *testing.T) (stop func()) {
	var stopped atomic.Bool
	var visitors sync.WaitGroup
	for range 4 {
		visitors.Go(func() {
			client := &http.Client{Transport: &http.Transport{}, Timeout: harness.Slow}
			defer client.CloseIdleConnections()
			for sent := 0; sent < 100_000 && !stopped.Load(); sent++ {
				r, _ := http.NewRequest("POST", "http://"+site.addr, strings.NewReader("order"))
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
			if got := sendRaw(t, visitor, site.addr, "GET /", key, "X-Forwarded-For: 192.0.2.66"); string(got.Body) != visitor {
				t.Errorf("the application sees the client %q, expected %s", got.Body, visitor)
			}

			stop := site.post(t)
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
			mayFail := map[string]int{"caddy": 10}[s.program] // it repeats no request, but avoids the server afterwards
			for range 100 {
				if sendRaw(t, visitor, site.addr, "GET /", key).Status != 200 {
					mayFail--
				}
			}
			if mayFail < 0 {
				t.Errorf("%d requests too many have failed while one application is dead", -mayFail)
			}
			site.expectInvoice(t)
		})
	}
}
