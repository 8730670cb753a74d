package cluster

import (
	"strconv"
	"strings"
	"testing"
	"time"

	"github.com/tokenring/tokenring/test/internal/fixture"
	"github.com/tokenring/tokenring/test/support/harness"
	"github.com/tokenring/tokenring/test/support/redistest"
	"github.com/tokenring/tokenring/test/support/wait"
)

// A Redis without free memory either drops buckets, which are full again then, or refuses to decide. The log
// says which of the two happens, and what to do.
func TestRedisWithoutMemory(t *testing.T) {
	for policy, want := range map[string]string{
		"volatile-lru": `maxmemory-policy .*noeviction`,
		"noeviction":   `level=ERROR .*maxmemory.* error=.*OOM`,
	} {
		t.Run(policy, func(t *testing.T) {
			server := redistest.Start(t, "--maxmemory", "3mb", "--maxmemory-policy", policy)
			n := harness.Start(t, harness.Config{Nodes: 1, Flags: []string{"--backend", "redis", "--redis-url", server.URL(), "--forward-timeout", "5s"}}).Nodes()[0]
			c := server.Client()
			defer c.Close()
			key := 0
			for _, size := range []int{1 << 20, 1 << 14, 1 << 8, 1} {
				for range 500 {
					key++
					if c.Set(t.Context(), strconv.Itoa(key), strings.Repeat("x", size), time.Hour).Err() != nil {
						break // smaller values may still fit
					}
				}
			}
			wait.For(t, harness.Slow, "the log to say what is wrong", func() bool {
				if _, err := n.Check(fixture.InTime(t), harness.Check{Key: "k"}); err != nil {
					t.Fatal(err)
				}
				return n.CountLogged(want) > 0
			})
		})
	}
}
