//go:build speed

package envoy

import (
	"context"
	"fmt"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"github.com/tokenring/tokenring/test/support/harness"
)

// Envoy waits 20 ms for an answer. Callers of the living nodes still get one while a killed node's keys have no
// holder: by the failure policy if need be.
func TestAnswersInTimeWhileANodeDies(t *testing.T) {
	c := harness.Start(t, harness.Config{Nodes: 3, Hasty: true, Flags: []string{"--envoy-config", configFile(t, config)}})
	c.WaitSettled(true)
	ask := callersOf(t, c.Nodes()[:2]...)
	measure := func(event func()) (calls, late int64) {
		var asked, missed atomic.Int64
		var callers sync.WaitGroup
		stop := make(chan struct{})
		for i := range 8 {
			callers.Go(func() {
				tick := time.NewTicker(4 * time.Millisecond)
				defer tick.Stop()
				for n := i; ; n += 8 {
					select {
					case <-stop:
						return
					case <-tick.C:
					}
					ctx, cancel := context.WithTimeout(t.Context(), 20*time.Millisecond)
					_, err := ask.conns[i%2].ShouldRateLimit(ctx, requestOf(t, 0, fmt.Sprintf("user=k%d", n%3000)))
					cancel()
					asked.Add(1)
					switch status.Code(err) {
					case codes.OK:
					case codes.DeadlineExceeded:
						missed.Add(1)
					default:
						t.Errorf("call %d: %v", n, err)
					}
				}
			})
		}
		event()
		<-time.After(3 * time.Second)
		close(stop)
		callers.Wait()
		return asked.Load(), missed.Load()
	}
	calls, before := measure(func() {})
	t.Logf("without a kill: %d of %d calls had no answer within 20 ms", before, calls)
	calls, after := measure(c.Nodes()[2].Kill)
	t.Logf("with a kill: %d of %d", after, calls)
	if after > 2*before+calls/100 {
		t.Errorf("%d calls were late with a kill, and %d without", after, before)
	}
}
