//go:build long

package proxy

import (
	"fmt"
	"io"
	"net/http"
	"testing"
	"time"

	"github.com/tokenring/tokenring/test/support/harness"
)

func TestGigabyteNeedsLittleMemory(t *testing.T) {
	const size = 1 << 30
	n := proxy(t, billed, application(t, func(w http.ResponseWriter, r *http.Request) {
		if received, _ := io.Copy(io.Discard, r.Body); received == size {
			_, _ = io.CopyN(w, zeros{}, size)
		}
	}))
	const resident = "process_resident_memory_bytes"
	before, peak := n.Metric(resident), 0.0
	done := make(chan string)
	go func() {
		res, err := http.Post("http://"+n.From, "", io.LimitReader(zeros{}, size))
		if err != nil {
			done <- err.Error()
			return
		}
		defer res.Body.Close()
		received, err := io.Copy(io.Discard, res.Body)
		done <- fmt.Sprint(received, err)
	}()
	for result := ""; result == ""; peak = max(peak, n.Metric(resident)) {
		select {
		case <-time.After(200 * time.Millisecond):
		case result = <-done:
			if result != fmt.Sprint(size, nil) {
				t.Errorf("the download ended with %s", result)
			}
		}
	}
	t.Logf("the memory grew by %.1f MB", (peak-before)/1e6)
	if peak-before > 20e6 {
		t.Error("expected less than 20 MB")
	}
}

func TestSlowVisitorsLeaveTheNodeToItsPeers(t *testing.T) {
	nodes := proxies(t, harness.Config{Nodes: 2, Limits: billed}, application(t, hang), "--max-conns", "4000").Nodes()
	var slow []*visitor
	for i := range 1200 {
		source := fmt.Sprint("127.0.1.", 1+i%200)
		connect(t, source, nodes[0].From).send("GET /")
		slow = append(slow, connect(t, source, nodes[0].From).write("GET / HTTP/1.1\r\nHost: sh"))
	}
	answers, err := harness.Checks(t.Context(), nodes[1].HTTP, harness.Keys("default", "peer-", 0, 200, 1))
	if err != nil {
		t.Fatal(err)
	}
	for _, a := range answers {
		if a.Degraded || !a.Allowed {
			t.Fatalf("a peer's check got %+v", a)
		}
	}
	for _, v := range slow {
		v.expect(408)
	}
	if got := running(nodes[0]); got != 1000 {
		t.Errorf("%v requests wait for the application, expected the bound of 1000", got)
	}
}

func TestShutdownEndsEndlessStreamsAndFreesTheirSlots(t *testing.T) {
	nodes := proxies(t, harness.Config{Nodes: 2, Limits: "limits: [{name: default, concurrent: 2, hold: 1h}]"}, application(t, streams), "--timeout", "1h").Nodes()
	openStream(t, nodes[0], "/events")
	openStream(t, nodes[0], "/socket")
	visit(t, nodes[1], "GET /").expect(429)
	nodes[0].Leave()
	visit(t, nodes[1], "GET /").expect(200, "X-RateLimit-Remaining", "1")
}

// Timeouts bound stalls, and not the length of an upload or of the response to it.
func TestSteadyTransferOutlastsTheTimeout(t *testing.T) {
	const timeout, parts = 4 * time.Second, 10
	n := proxy(t, billed, application(t, func(w http.ResponseWriter, r *http.Request) {
		body, _ := io.ReadAll(r.Body)
		w.(http.Flusher).Flush()
		time.Sleep(timeout + time.Second)
		fmt.Fprint(w, len(body))
	}), "--timeout", timeout.String())
	v := visit(t, n, "PUT /", fmt.Sprint("Content-Length: ", parts))
	for range parts {
		time.Sleep(timeout / 8)
		v.write("x")
	}
	if res := v.expect(200); res.text != fmt.Sprint(parts) {
		t.Errorf("%q bytes have arrived, expected %d", res.text, parts)
	}
}
