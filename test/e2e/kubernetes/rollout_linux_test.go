package kubernetes

import (
	"encoding/json"
	"fmt"
	"maps"
	"math/rand/v2"
	"net/http"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/tokenring/tokenring/test/support/testseed"
	"github.com/tokenring/tokenring/test/support/wait"
)

// burst is what each key has in the tests below, in a limit that never refills.
const burst = 200

// exactValues returns values with which a balancer can count tokens, and these others.
func exactValues(more map[string]any) map[string]any {
	values := map[string]any{
		"limits": []any{map[string]any{"name": "default", "rate": 0, "burst": burst}},
		// With the default of 100 ms, some answers are degraded if the machine is busy.
		"settings":     map[string]any{"trusted-callers": []any{outside + "/32"}, "forward-timeout": "2s"},
		"drainSeconds": 4,
	}
	maps.Copy(values, more)
	return values
}

// release starts three pods, and returns them when they are ready.
func release(t *testing.T, more map[string]any) (*balancer, []*pod) {
	t.Helper()
	c := newCloud(t, exactValues(more))
	b := &balancer{cloud: c, rand: testseed.Rand(t), allowed: map[string]int{}}
	pods := []*pod{c.start(0), c.start(1), c.start(2)}
	for _, p := range pods {
		c.waitReady(p)
		b.add(p)
	}
	return b, pods
}

// A balancer is the Service for clients: the addresses of pods that are ready, and what clients were told
// there.
type balancer struct {
	cloud *cloud
	rand  *rand.Rand

	mu      sync.Mutex
	pods    []*pod
	allowed map[string]int // by key
	faults  []string
}

func (b *balancer) add(p *pod) {
	b.mu.Lock()
	defer b.mu.Unlock()
	b.pods = append(b.pods, p)
}

func (b *balancer) remove(p *pod) {
	b.mu.Lock()
	defer b.mu.Unlock()
	b.pods = slices.DeleteFunc(b.pods, func(other *pod) bool { return other == p })
}

// check asks any pod for a token of a key, and reports whether it was allowed.
func (b *balancer) check(key string) bool {
	b.mu.Lock()
	p := b.pods[b.rand.IntN(len(b.pods))]
	b.mu.Unlock()
	status, body, err := b.cloud.get(fmt.Sprintf("http://%s:8080/v1/check?key=%s", p.addr, key))
	var a struct{ Allowed, Degraded bool }
	if err == nil {
		err = json.Unmarshal(body, &a)
	}
	b.mu.Lock()
	defer b.mu.Unlock()
	if err != nil || a.Degraded || status != 200 && status != 429 {
		b.faults = append(b.faults, fmt.Sprintf("%s: status %d, %s, %v", p.name, status, body, err))
	}
	if a.Allowed {
		b.allowed[key]++
	}
	return a.Allowed
}

// load asks for tokens of 50 keys, about 200 a second, until the function that it returns is called.
func (b *balancer) load() (stop func()) {
	var callers sync.WaitGroup
	done := make(chan struct{})
	for range 4 {
		callers.Go(func() {
			for {
				select {
				case <-done:
					return
				case <-time.After(20 * time.Millisecond):
					b.check(fmt.Sprint("key-", b.rand.IntN(50)))
				}
			}
		})
	}
	return func() { close(done); callers.Wait() }
}

// spend takes what is left of each key, and fails if a key has had another number of tokens than its burst.
func (b *balancer) spend(t *testing.T) {
	t.Helper()
	for i := range 50 {
		key := fmt.Sprint("key-", i)
		for b.check(key) {
		}
		if b.allowed[key] != burst {
			t.Errorf("%s had %d tokens, want %d", key, b.allowed[key], burst)
		}
	}
	for i, fault := range b.faults {
		if i < 10 {
			t.Errorf("of %d faults: %s", len(b.faults), fault)
		}
	}
}

// An update replaces all pods, one after another and from the last to the first, while clients ask them. Each
// comes back at another address with an empty directory. Clients go on asking a pod for 2 s after its
// SIGTERM, since machines hear later that it has left the Service. No client notices anything, and each limit
// stays exact.
func TestRollout(t *testing.T) {
	t.Parallel()
	b, pods := release(t, nil)
	stop, c := b.load(), b.cloud
	for i, p := range slices.Backward(pods) {
		p.end()
		time.Sleep(2 * time.Second)
		b.remove(p)
		c.waitEnd(p)
		replaced := c.start(i)
		c.waitReady(replaced)
		b.add(replaced)
	}
	stop()
	b.spend(t)
}

// Kubernetes ends all pods at once that are too many, and starts all at once that are missing. No client
// notices anything, and each limit stays exact.
func TestScale(t *testing.T) {
	t.Parallel()
	b, pods := release(t, nil)
	stop, c := b.load(), b.cloud
	for _, p := range pods[1:] {
		p.end()
	}
	time.Sleep(2 * time.Second)
	for _, p := range pods[1:] {
		b.remove(p)
	}
	for _, p := range pods[1:] {
		c.waitEnd(p)
	}
	pods = []*pod{c.start(1), c.start(2), c.start(3)}
	for _, p := range pods {
		c.waitReady(p)
		b.add(p)
	}
	time.Sleep(time.Second)
	stop()
	b.spend(t)
}

// All pods are stopped together, and come back together at other addresses, with the volumes that they had.
// DNS lists none of them until each has started a cluster of its own, as when it has cached that answer. They are ready
// only once they have met, and no bucket is full again.
func TestFullStop(t *testing.T) {
	t.Parallel()
	b, pods := release(t, map[string]any{"persistence": map[string]any{"enabled": true}})
	stop, c := b.load(), b.cloud
	time.Sleep(3 * time.Second)
	stop()
	for _, p := range pods {
		p.end()
		b.remove(p)
	}
	for _, p := range pods {
		c.waitEnd(p)
	}
	c.hide(true)
	for i := range pods {
		pods[i] = c.start(i)
	}
	for _, p := range pods {
		c.waitAlone(p)
	}
	c.hide(false)
	for _, p := range pods {
		c.waitReady(p)
		b.add(p)
	}
	b.spend(t)
}

// waitAlone waits until a pod has started a cluster of its own, and fails if it is ready.
func (c *cloud) waitAlone(p *pod) {
	c.t.Helper()
	probe := c.objects.pod.Spec.Containers[0].ReadinessProbe.HTTPGet.Path
	wait.For(c.t, time.Minute, p.name+" to go on alone", func() bool {
		status, reason, _ := c.get("http://" + p.addr + ":8080" + probe) // fails until the pod listens
		if status == http.StatusOK {
			c.t.Fatalf("%s is ready, although DNS lists no pod", p.name)
		}
		return strings.Contains(string(reason), "cannot reach other nodes")
	})
}

// A single pod becomes ready once DNS lists it, however late. Pods that are added then share its limits.
func TestSingleReplica(t *testing.T) {
	t.Parallel()
	c := newCloud(t, exactValues(map[string]any{"replicas": 1}))
	b := &balancer{cloud: c, rand: testseed.Rand(t), allowed: map[string]int{}}
	c.hide(true)
	first := c.start(0)
	c.waitAlone(first)
	c.hide(false)
	c.waitReady(first)
	c.waitGauge(first, "tokenring_alone", false)
	b.add(first)
	stop := b.load()
	for _, p := range []*pod{c.start(1), c.start(2)} {
		c.waitReady(p)
		b.add(p)
	}
	stop()
	b.spend(t)
}
