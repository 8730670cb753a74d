//go:build long

package compose

import (
	"context"
	"maps"
	"sync"
	"testing"
	"time"

	"github.com/tokenring/tokenring/test/support/wait"
)

// A load sends checks through HAProxy until it is stopped, and counts which nodes HAProxy asked.
type load struct {
	callers callers
	wg      sync.WaitGroup
	stop    chan struct{}

	mu     sync.Mutex // guards what follows
	via    map[string]int
	errors []failure
	kills  []span // when nodes were killed
}

type span struct{ from, to time.Time }

// A failure is an error, with the times at which the caller asked and got it.
type failure struct {
	span
	err error
}

const callersEach = 2 // callers of each protocol

func startLoad(t *testing.T, c callers) *load {
	l := &load{callers: c, stop: make(chan struct{}), via: map[string]int{}}
	for protocol, ask := range c.asks {
		for range callersEach {
			l.wg.Go(func() { l.run(t.Context(), protocol, ask) })
		}
	}
	return l
}

func (l *load) run(ctx context.Context, protocol string, ask ask) {
	pace := time.NewTicker(5 * time.Millisecond)
	defer pace.Stop()
	for {
		select {
		case <-l.stop:
			return
		case <-pace.C:
		}
		from := time.Now()
		a, err := ask(ctx, check{limit: "default"})
		l.mu.Lock()
		l.via[protocol+" "+a.via]++
		if err != nil {
			l.errors = append(l.errors, failure{span{from, time.Now()}, err})
		}
		l.mu.Unlock()
	}
}

// waitForNodes waits until HAProxy has asked each of these nodes again, over both protocols.
func (l *load) waitForNodes(t *testing.T, nodes ...string) {
	t.Helper()
	before := l.counts()
	for _, node := range nodes {
		wait.For(t, waitLimit, node+" to be asked", func() bool {
			now := l.counts()
			for protocol := range l.callers.asks {
				if now[protocol+" "+node] == before[protocol+" "+node] {
					return false
				}
			}
			return true
		})
	}
}

func (l *load) counts() map[string]int {
	l.mu.Lock()
	defer l.mu.Unlock()
	return maps.Clone(l.via)
}

// kill kills a container with SIGKILL.
func (l *load) kill(t *testing.T, id string) {
	t.Helper()
	from := time.Now()
	docker(t, "kill", "--signal", "KILL", id)
	l.mu.Lock()
	defer l.mu.Unlock()
	l.kills = append(l.kills, span{from, time.Now()})
}

// end stops the load. The only errors that its callers may have seen are of checks that HAProxy had in flight
// to a node while that was killed: one check of each caller.
func (l *load) end(t *testing.T) {
	t.Helper()
	close(l.stop)
	l.wg.Wait()
	inFlight := 0
	for _, e := range l.errors {
		excused := false
		for _, k := range l.kills {
			excused = excused || e.from.Before(k.to) && e.to.After(k.from)
		}
		if !excused {
			t.Errorf("a caller saw an error at %v: %v", e.to.Format("05.000"), e.err)
			continue
		}
		inFlight++
		t.Logf("a check in flight to a killed node: %v", e.err)
	}
	if most := len(l.kills) * len(l.callers.asks) * callersEach; inFlight > most {
		t.Errorf("%d errors of checks in flight, want at most %d", inFlight, most)
	}
	t.Logf("answers: %v; %d kills, %d errors of checks in flight then, %d other errors",
		l.via, len(l.kills), inFlight, len(l.errors)-inFlight)
}
