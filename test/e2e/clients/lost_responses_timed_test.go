//go:build linux

package clients

import (
	"bytes"
	"io"
	"net"
	"net/http"
	"net/http/httptest"
	"net/http/httputil"
	"net/url"
	"sync/atomic"
	"testing"
	"time"

	"github.com/tokenring/tokenring/test/internal/fixture"
	"github.com/tokenring/tokenring/test/support/harness"
)

// A balancer passes requests to a node. It can lose the response to one that the node has applied, and swallows the checks of a key
// that ends with "lost".
type balancer struct {
	*httptest.Server
	lose          atomic.Pointer[http.HandlerFunc] // responds to the next request that is no probe or dry run
	down          atomic.Bool
	loseProbe     atomic.Bool // swallows the next probe
	refuseDelete  atomic.Bool
	conns, probes atomic.Int64
}

func startBalancer(t *testing.T, n *harness.Node) *balancer {
	b, proxy := new(balancer), httputil.NewSingleHostReverseProxy(&url.URL{Scheme: "http", Host: n.HTTP})
	b.Server = httptest.NewUnstartedServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		body, _ := io.ReadAll(r.Body) // the node refuses one that is cut
		r.Body = io.NopCloser(bytes.NewReader(body))
		if r.Method == http.MethodGet {
			b.probes.Add(1)
		}
		lostProbe := r.Method == http.MethodGet && b.loseProbe.Swap(false)
		if lostProbe || bytes.Contains(body, []byte(`lost"`)) {
			<-r.Context().Done()
			return
		}
		if r.Method == http.MethodDelete && b.refuseDelete.Load() {
			w.WriteHeader(http.StatusMethodNotAllowed)
			return
		}
		if b.down.Load() {
			http.Error(w, "no server", http.StatusServiceUnavailable)
			return
		}
		if r.Method != http.MethodGet && !bytes.Contains(body, []byte("dry_run")) {
			if lose := b.lose.Swap(nil); lose != nil {
				proxy.ServeHTTP(httptest.NewRecorder(), r)
				(*lose)(w, r)
				return
			}
		}
		proxy.ServeHTTP(w, r)
	}))
	b.Config.ConnState = func(_ net.Conn, s http.ConnState) {
		if s == http.StateNew {
			b.conns.Add(1)
		}
	}
	b.Start()
	t.Cleanup(b.Close)
	return b
}

func (b *balancer) connect(d *driver, policy string, copies int) client {
	return d.connectWith(command{URLs: []string{b.URL, b.URL + "/"}[:copies], Policy: policy, TimeoutMS: patient.Milliseconds()})
}

var losses = map[string]http.HandlerFunc{
	"closed": func(http.ResponseWriter, *http.Request) { panic(http.ErrAbortHandler) },
	"502":    func(w http.ResponseWriter, _ *http.Request) { http.Error(w, "Bad Gateway", http.StatusBadGateway) },
	"cut": func(w http.ResponseWriter, _ *http.Request) {
		w.Header().Set("Content-Length", "99")
		_, _ = io.WriteString(w, `{"allowed":tr`)
	},
}

func TestDegradedEstimates(t *testing.T) {
	n := harness.Start(t, harness.Config{Nodes: 1, Limits: limits}).Nodes()[0]
	each(t, overHTTP, func(t *testing.T, d *driver) {
		b, loss := startBalancer(t, n), losses["502"]
		c, take := b.connect(d, "allow", 1), check{Limit: "tokens", Key: "k", Cost: cost(100)}
		expect := func(what string, used int64) {
			t.Helper()
			if got := fixture.Peek(t, n, "tokens", d.key("k")).Used; got != used {
				t.Errorf("%s: %d used, expected %d", what, got, used)
			}
		}
		b.lose.Store(&loss)
		c.settle(c.call("check", take), "tokens", 30)
		expect("an estimate in doubt is not refunded", 100)
		b.lose.Store(&loss)
		c.settle(c.call("check", take), "tokens", 130)
		expect("only its excess is charged", 230)
		d.log.await(t, "the usage of tokens may be wrong: 30 were used")

		addr := b.Listener.Addr().String()
		b.Close()
		c.call("check", take) // this one may still meet a connection that was just closed
		for range 2 {
			c.call("charge", take)
		}
		d.log.await(t, "a charge of 100 for tokens is not counted yet")
		unsent := c.call("check", take)
		c.settle(unsent, "tokens", 30) // it is kept too, so its repeat below must not count
		l, err := net.Listen("tcp", addr)
		must(t, err)
		defer l.Close()
		go func() { _ = http.Serve(l, b.Config.Handler) }()
		c.settle(unsent, "tokens", 30)
		c.run(command{Op: "close"})
		expect("the kept charges, and all that was used if the estimate was never sent", 460)
	})
}

func TestEndlessResponse(t *testing.T) {
	slow := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		for ; r.Context().Err() == nil; time.Sleep(10 * time.Millisecond) {
			_, _ = io.WriteString(w, " ")
			w.(http.Flusher).Flush()
		}
	}))
	defer slow.Close()
	each(t, overHTTP, func(t *testing.T, d *driver) {
		if r := d.connectWith(command{URLs: []string{slow.URL}, Policy: "deny", TimeoutMS: 300}).call("check", check{Limit: "a", Key: "k"}); !r.Degraded {
			t.Errorf("%+v, expected the failure policy", r)
		}
	})
}
