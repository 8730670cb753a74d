//go:build long

package resp

import (
	"bufio"
	"errors"
	"fmt"
	"os/exec"
	"testing"
	"time"

	"github.com/redis/go-redis/v9"
	"github.com/redis/rueidis"

	"github.com/tokenring/tokenring/test/internal/packages"
	"github.com/tokenring/tokenring/test/support/harness"
	"github.com/tokenring/tokenring/test/support/wait"
)

// A throttler takes a token from a bucket of 20 that does not refill during a test, and reports whether it was denied.
type throttler func(key string) (denied int64, err error)

// clusterClients connect as docs/redis-clients.md recommends.
var clusterClients = map[string]func(t *testing.T, addrs []string) throttler{
	"go-redis": func(t *testing.T, addrs []string) throttler {
		client := redis.NewClusterClient(&redis.ClusterOptions{Addrs: addrs, ClusterStateReloadInterval: time.Second})
		t.Cleanup(func() { client.Close() })
		return func(key string) (int64, error) {
			return first(client.Do(t.Context(), "CL.THROTTLE", key, 19, 1, 3600).Int64Slice())
		}
	},
	"rueidis": func(t *testing.T, addrs []string) throttler {
		client, err := rueidis.NewClient(rueidis.ClientOption{
			InitAddress: addrs, ClusterOption: rueidis.ClusterOption{ShardsRefreshInterval: time.Second},
		})
		if err != nil {
			t.Fatal(err)
		}
		t.Cleanup(client.Close)
		return func(key string) (int64, error) {
			return first(client.Do(t.Context(), client.B().ClThrottle().Key(key).MaxBurst(19).CountPerPeriod(1).Period(3600).Build()).AsIntSlice())
		}
	},
	"redis-py": func(t *testing.T, addrs []string) throttler {
		cmd := exec.CommandContext(t.Context(), packages.Python(t, "redis"), append([]string{"testdata/routing.py"}, addrs...)...)
		cmd.Stderr = t.Output()
		in, errIn := cmd.StdinPipe()
		out, errOut := cmd.StdoutPipe()
		if err := errors.Join(errIn, errOut, cmd.Start()); err != nil {
			t.Fatal(err)
		}
		t.Cleanup(func() { _ = cmd.Wait() }) // the context has killed it
		lines := bufio.NewScanner(out)
		return func(key string) (denied int64, err error) {
			fmt.Fprintln(in, key)
			lines.Scan()
			if _, err := fmt.Sscan(lines.Text(), &denied); err != nil {
				return 0, fmt.Errorf("the script printed %q", lines.Text())
			}
			return denied, nil
		}
	},
}

func first(reply []int64, err error) (int64, error) {
	if err != nil {
		return 0, err
	}
	return reply[0], nil
}

// A routedLoad calls a cluster through a client library.
type routedLoad struct {
	*testing.T
	cluster  *harness.Cluster
	throttle throttler
	keys     int // used so far
}

// allowed calls each key so many times, in turns, and expects that the same number of calls is allowed for each.
func (l *routedLoad) allowed(keys []string, calls, want int) {
	l.Helper()
	got := map[string]int{}
	for range calls {
		for _, key := range keys {
			denied, err := l.throttle(key)
			if err != nil {
				l.Fatalf("%s: %v", key, err)
			}
			got[key] += int(1 - denied)
		}
	}
	for key, n := range got {
		if n != want {
			l.Fatalf("%s: %d of %d calls were allowed, want %d", key, n, calls, want)
		}
	}
}

func (l *routedLoad) newKeys(n int) (keys []string) {
	for range n {
		l.keys++
		keys = append(keys, fmt.Sprint("user:", l.keys))
	}
	return keys
}

// twentyOfAHundredUntil keeps testing new keys until done is true.
func (l *routedLoad) twentyOfAHundredUntil(what string, done func() bool) {
	l.Helper()
	wait.For(l, harness.Slow, what, func() bool {
		l.allowed(l.newKeys(5), 100, 20)
		return done()
	})
}

// callsOnlyOwners reports whether none of 300 commands for new keys is forwarded.
func (l *routedLoad) callsOnlyOwners() bool {
	before := forwarded(l.cluster)
	l.allowed(l.newKeys(300), 1, 1)
	return forwarded(l.cluster) == before
}

func TestClusterClientsCallTheOwner(t *testing.T) {
	for name, connect := range clusterClients {
		t.Run(name, func(t *testing.T) {
			// The drain outlasts the test, so the result does not depend on how soon the client reloads its map.
			c := harness.Start(t, config(3, bySlot, "--drain", "10m"))
			c.WaitSettled(true)
			l := &routedLoad{T: t, cluster: c, throttle: connect(t, []string{c.Nodes()[0].RESP, c.Nodes()[1].RESP})}
			lasting := l.newKeys(100)
			l.allowed(lasting, 5, 5)
			if n := forwarded(c); n > 0 {
				t.Errorf("%d of 500 commands were forwarded", n)
			}

			joiner := c.Add()
			joiner.Start()
			l.twentyOfAHundredUntil("the join", func() bool { return joiner.Ready() && c.Unsettled(true) == "" })
			l.twentyOfAHundredUntil("the client to call the new node", l.callsOnlyOwners)
			l.allowed(lasting, 5, 5)

			leaver := c.Nodes()[0]
			leaver.BeginLeaving()
			l.twentyOfAHundredUntil("the handover", func() bool { return leaver.Metric(`tokenring_partitions{state="holding"}`) == 0 })
			l.twentyOfAHundredUntil("the client to avoid the leaving node", l.callsOnlyOwners)
			leaver.Kill()
			l.allowed(lasting, 5, 5)

			c.WaitSettled(true)
			wait.For(t, harness.Slow, "the replicas to be up to date", func() bool {
				return joiner.Metric("tokenring_replication_unacknowledged_seconds") == 0
			})
			joiner.Kill()
			l.awaitRecovery()
			c.WaitSettled(false) // until then, the client may reload a map that still has the killed node
			l.awaitRecovery()
			l.twentyOfAHundredUntil("the client to call the new owners", l.callsOnlyOwners)
			l.allowed(lasting, 85, 5)
		})
	}
}

// awaitRecovery waits until 100 calls in a row succeed, and logs what the application has seen until then.
func (l *routedLoad) awaitRecovery() {
	begin, failed, slowest := time.Now(), 0, time.Duration(0)
	wait.For(l, harness.Slow, "the client to avoid the killed node", func() bool {
		for _, key := range l.newKeys(100) {
			called := time.Now()
			_, err := l.throttle(key)
			if slowest = max(slowest, time.Since(called)); err != nil {
				failed++
				return false
			}
		}
		return true
	})
	l.Logf("after a kill: %d calls failed within %v, and the slowest took %v", failed, time.Since(begin), slowest)
}
