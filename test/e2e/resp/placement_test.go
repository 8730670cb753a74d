package resp

import (
	"fmt"
	"strings"
	"testing"

	"github.com/redis/go-redis/v9"

	"github.com/tokenring/tokenring/test/support/harness"
)

const bySlot, byHash = "--resp-placement=slot", "--resp-placement=hash"

func TestUntrustedClientGetsAShortMap(t *testing.T) {
	n := harness.Start(t, config(2, bySlot, "--trusted-callers", "192.0.2.1")).Nodes()[0]
	dial(t, n).Expect("CLUSTER SLOTS -> [[0 8191 …] [8192 16383 …]]")
}

// The node stores some keys as digests, and the client does not know that.
func TestEveryKindOfKeyReachesItsOwner(t *testing.T) {
	c := harness.Start(t, config(3, bySlot))
	c.WaitSettled(false)
	client := redis.NewClusterClient(&redis.ClusterOptions{Addrs: []string{c.Nodes()[0].RESP}})
	defer client.Close()
	keys := forKeys("KEY", "\xff\xfeKEY", "{KEY}:posts", "{KEY}:\xff", "{}KEY", "ünï:KEY", strings.Repeat("long", 300)+"KEY")
	for _, want := range []string{"[0 1 0 -1 3600]", "1", "[0 1 0 -1 3600]"} {
		for _, key := range keys {
			args := []any{"CL.THROTTLE", key, 0, 1, 3600}
			if want == "1" {
				args = []any{"DEL", key}
			}
			if got, err := client.Do(t.Context(), args...).Result(); err != nil || fmt.Sprint(got) != want {
				t.Fatalf("%.20q: %v, %v, want %s", args, got, err, want)
			}
		}
	}
	if n := forwarded(c); n != 0 {
		t.Errorf("%d commands were forwarded", n)
	}
}

func forwardedBy(n *harness.Node) int {
	return int(n.Metric(`tokenring_check_duration_seconds_count{path="forwarded"}`))
}

// forwarded returns how many single commands the running nodes have forwarded.
func forwarded(c *harness.Cluster) (sum int) {
	for _, n := range c.Nodes() {
		if n.Running() {
			sum += forwardedBy(n)
		}
	}
	return sum
}
