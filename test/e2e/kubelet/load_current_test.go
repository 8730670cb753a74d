//go:build current

package kubelet

import (
	"context"
	"encoding/json"
	"fmt"
	"maps"
	"net/http"
	"strings"
	"sync"
	"time"

	"github.com/tokenring/tokenring/test/support/harness"
)

// keepSending calls send 20 times per second, until the returned function is called or the test ends. send gets one of four HTTP
// clients, each of which keeps its connection as a service does.
func (n namespace) keepSending(send func(c *http.Client, i int)) (stop func()) {
	ctx, cancel := context.WithCancel(n.Context())
	var callers sync.WaitGroup
	for first := range 4 {
		callers.Go(func() {
			c := &http.Client{Transport: new(http.Transport), Timeout: harness.Slow}
			defer c.CloseIdleConnections()
			for i, tick := first, time.Tick(200*time.Millisecond); ctx.Err() == nil; i += 4 {
				send(c, i)
				<-tick
			}
		})
	}
	stop = func() { cancel(); callers.Wait() }
	n.Cleanup(stop)
	return stop
}

// A load sends checks of the limits billed and ten to the release's Service.
type load struct {
	namespace
	stop func()

	mu       sync.Mutex // guards what follows
	allowed  map[string]map[string]int64
	failures []string // errors, degraded responses, and denials of billed
}

func (n namespace) startLoad() *load {
	l := &load{namespace: n, allowed: map[string]map[string]int64{"billed": {}, "ten": {}}}
	l.resume()
	return l
}

func (l *load) resume() {
	url := "http://" + l.sh("kubectl get service tokenring -o jsonpath={.spec.clusterIP}") + ":8080/v1/check"
	l.stop = l.keepSending(func(c *http.Client, i int) {
		for _, limit := range []string{"billed", "ten"} {
			key := fmt.Sprint("key-", i%41)
			var a harness.Answer
			res, err := c.Post(url, "application/json", strings.NewReader(fmt.Sprintf(`{"limit": %q, "key": %q}`, limit, key)))
			if err == nil {
				err = json.NewDecoder(res.Body).Decode(&a)
				res.Body.Close()
			}
			l.record(limit, key, a, err)
		}
	})
}

func (l *load) record(limit, key string, a harness.Answer, err error) {
	l.mu.Lock()
	defer l.mu.Unlock()
	if a.Allowed {
		l.allowed[limit][key]++
	}
	if err != nil || a.Error != nil || a.Degraded || limit == "billed" && !a.Allowed {
		l.failures = append(l.failures, fmt.Sprintf("%s %s: %+v, %v", time.Now().Format(time.TimeOnly), limit, a, err))
	}
}

// expectExact expects no error, no key beyond its limit, and an invoice of the requests served. The load goes on afterwards.
func (l *load) expectExact(after string) {
	l.Helper()
	l.stop()
	if len(l.failures) > 0 {
		l.Errorf("after %s, %d checks have failed:\n%s", after, len(l.failures), strings.Join(l.failures[:min(len(l.failures), 5)], "\n"))
	}
	for key, allowed := range l.allowed["ten"] {
		if want := min(l.allowed["billed"][key], 10); allowed != want {
			l.Errorf("after %s, %s was allowed %d times, expected %d", after, key, allowed, want)
		}
	}
	r, used := l.usage()
	if !r.Complete || len(r.Gaps) > 0 || !maps.Equal(used, l.allowed["billed"]) {
		l.Errorf("after %s, the report is %+v, expected %v", after, r, l.allowed["billed"])
	}
	l.Logf("after %s: %d requests are served, and %d billed", after, total(l.allowed["billed"]), total(used))
	l.failures = nil
	l.resume()
}

// expectExactOrGap expects that the report names a gap if it lacks usage. A check whose response was lost may have counted.
func (l *load) expectExactOrGap(after string) {
	l.Helper()
	l.stop()
	r, used := l.usage()
	served, billed := total(l.allowed["billed"]), total(used)
	if billed < served && len(r.Gaps) == 0 || billed > served+int64(len(l.failures)) {
		l.Errorf("after %s, the report is %+v", after, r)
	}
	l.Logf("after %s: %d requests are served, %d have failed, and %d are billed, with the gaps %v", after, served, len(l.failures), billed, r.Gaps)
	l.allowed["billed"], l.failures = used, nil
	l.resume()
}

func total(byKey map[string]int64) (sum int64) {
	for _, count := range byKey {
		sum += count
	}
	return sum
}
