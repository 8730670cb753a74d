package proxy

import (
	"fmt"
	"io"
	"net"
	"net/http"
	"net/http/httputil"
	"net/url"
	"testing"

	"github.com/tokenring/tokenring/test/support/harness"
	"github.com/tokenring/tokenring/test/support/wait"
)

func TestDeadApplicationGives502AndIsNotBilled(t *testing.T) {
	limits := "limits: [{name: default, quota: 2/876000h, keep_usage: 32d}, {name: slots, concurrent: 1, hold: 1h}]"
	nodes := proxies(t, harness.Config{Nodes: 2, Limits: limits}, "http://"+harness.FreeAddr(t), "--limit", "default,slots").Nodes()
	for i := range 10 {
		visit(t, nodes[i%2], "POST /", "Content-Length: 1").write("a").expect(502, "Cache-Control", "no-store")
	}
	expectInvoice(t, nodes[0], 0)
	nodes[0].WaitLogged(`level=WARN.*--to.*refused`)
	if got := nodes[0].Metric(`tokenring_proxy_failures_total{status="502"}`); got != 5 {
		t.Errorf("%v failures are counted, expected 5", got)
	}
}

func TestCrashDuringARequestCountsLikeItsStatus(t *testing.T) {
	app := application(t, func(http.ResponseWriter, *http.Request) { panic(http.ErrAbortHandler) })
	for counts, want := range map[string]int{"2xx,5xx": 1, "2xx": 0} {
		n := proxy(t, billed, app, "--counts", counts)
		visit(t, n, "POST /").expect(502)
		expectInvoice(t, n, want)
	}
}

func hang(_ http.ResponseWriter, r *http.Request) {
	_, _ = io.Copy(io.Discard, r.Body)
	<-r.Context().Done()
}

func TestStallsGetAStatus(t *testing.T) {
	n := proxy(t, billed, application(t, hang), "--timeout", "1s")
	visit(t, n, "GET /").expect(504)
	visit(t, n, "PUT /", "Content-Length: 4").write("fi").expect(408)
	visit(t, n, "PUT /", "Transfer-Encoding: chunked").write("no size\r\n").expect(400)
}

type zeros struct{}

func (zeros) Read(into []byte) (int, error) { clear(into); return len(into), nil }

func TestSideThatDoesNotReadIsCutOff(t *testing.T) {
	n := proxy(t, billed, application(t, func(w http.ResponseWriter, r *http.Request) {
		if r.Method == "GET" {
			_, _ = io.Copy(w, zeros{})
		} else {
			<-t.Context().Done()
		}
	}), "--timeout", "1s")
	visit(t, n, "GET /").head()
	wait.For(t, harness.Slow, "the download has ended", func() bool { return running(n) == 0 })

	v := visit(t, n, "PUT /", "Content-Length: 1000000000")
	go func() { _, _ = io.Copy(v, zeros{}) }()
	v.expect(504)
}

func TestDenialReachesAVisitorWhoSendsFirst(t *testing.T) {
	n := proxy(t, "limits: [{name: default, rate: 0, burst: 0}]", application(t, hello))
	const size = 12 << 20 // more than the sockets' buffers
	visit(t, n, "PUT /", fmt.Sprint("Content-Length: ", size)).write(string(make([]byte, size))).expect(429)
}

func TestRunningRequestsAreBounded(t *testing.T) {
	n := proxy(t, billed, application(t, streams), "--max-conns", "80") // 20 requests, and 2 for each client
	from := func(client int) string { return fmt.Sprint("X-Forwarded-For: 192.0.2.", client) }
	var open []*visitor
	for client := range 9 { // a tenth is reserved for trusted addresses
		for range 2 {
			open = append(open, viaGateway(t, n, "GET /events", from(client)))
			open[len(open)-1].head()
		}
		viaGateway(t, n, "GET /", from(client)).expect(503, "Retry-After", "1")
	}
	viaGateway(t, n, "GET /", from(9)).expect(503)
	expectInvoice(t, n, len(open))
	_ = open[0].Close()
	wait.For(t, harness.Slow, "a stream has ended", func() bool { return int(running(n)) < len(open) })
	viaGateway(t, n, "GET /", from(9)).expect(200)
}

func TestLoopThroughAGateway(t *testing.T) {
	to := &url.URL{Scheme: "http"}
	n := proxy(t, billed, application(t, httputil.NewSingleHostReverseProxy(to).ServeHTTP))
	to.Host = n.From
	visit(t, n, "GET /").expect(508)
	n.WaitLogged(`level=WARN.*--to`)
}

func TestShutdownFinishesRunningRequests(t *testing.T) {
	arrived, finish := make(chan struct{}, 2), make(chan struct{})
	nodes := proxies(t, harness.Config{Nodes: 2, Limits: billed}, application(t, func(w http.ResponseWriter, r *http.Request) {
		arrived <- struct{}{}
		<-finish
		statusOfPath(w, r)
	}), "--counts", "2xx").Nodes()
	served, refunded := visit(t, nodes[0], "GET /200"), visit(t, nodes[0], "GET /500")
	<-arrived
	<-arrived
	nodes[0].BeginLeaving()
	wait.For(t, harness.Slow, "the port is closed", func() bool {
		c, err := net.Dial("tcp", nodes[0].From)
		return err != nil || c.Close() != nil
	})
	close(finish)
	if !served.expect(200).Close {
		t.Error("the response of a stopping proxy lacks Connection: close")
	}
	refunded.expect(500)
	if err := nodes[0].Wait(); err != nil {
		t.Fatal(err)
	}
	expectInvoice(t, nodes[1], 1)
}
