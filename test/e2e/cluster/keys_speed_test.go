//go:build speed

package cluster

import (
	"fmt"
	"testing"
	"time"

	"github.com/tokenring/tokenring/ring"
	"github.com/tokenring/tokenring/test/support/harness"
	"github.com/tokenring/tokenring/transport/loadgen"
)

// The partition of a key is no secret, since all nodes must agree on it. So a client can choose keys that all
// lie in one partition. Their checks need one lock of one node, and the cluster still answers more than half
// as many of them as of checks whose keys are spread.
func TestKeysOfOnePartition(t *testing.T) {
	const tries = 4
	c := harness.Start(t, harness.Config{Nodes: 3})
	all, one := make([]string, 4000), make([]string, 0, 4000)
	for i := range all {
		all[i] = fmt.Sprint("k", i)
	}
	of := ring.Partition("default", all[0])
	for i := 0; len(one) < cap(one); i++ {
		if key := fmt.Sprint("x", i); ring.Partition("default", key) == of {
			one = append(one, key)
		}
	}
	var addrs []string
	for _, n := range c.Nodes() {
		addrs = append(addrs, n.HTTP)
	}
	measure := func(keys []string) *loadgen.Result {
		r, err := loadgen.Run(t.Context(), loadgen.Config{
			Callers: 48, Warmup: 200 * time.Millisecond, Duration: time.Second, Keys: loadgen.KeysOf(keys), Open: loadgen.HTTP(addrs, ""),
		})
		if err != nil || r.Errors > 0 || r.Degraded > 0 {
			t.Fatalf("%d errors, the first %v, %d degraded, %v", r.Errors, r.Err, r.Degraded, err)
		}
		return r
	}
	for try := 1; ; try++ {
		spread, flood := measure(all), measure(one)
		ratio := flood.Rate() / spread.Rate()
		t.Logf("keys of one partition: %.0f checks/s, p99 %v; of all: %.0f, %v; ratio %.2f",
			flood.Rate(), flood.Latency(99), spread.Rate(), spread.Latency(99), ratio)
		if ratio > 0.5 {
			return
		}
		if try == tries {
			t.Fatalf("%d times in turn less than half of the checks were answered when all keys were in one partition", tries)
		}
	}
}
