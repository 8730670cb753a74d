package embedded

import (
	"context"
	"fmt"
	"log/slog"
	"strconv"
	"testing"

	"github.com/tokenring/tokenring/bucket"
	"github.com/tokenring/tokenring/node"
	"github.com/tokenring/tokenring/node/limits"
	"github.com/tokenring/tokenring/ring"
)

// BenchmarkActivity shows what events and the sample of traffic add to a check in a batch, without any network.
func BenchmarkActivity(b *testing.B) {
	set, err := limits.Parse([]byte("limits: [{name: allowed, rate: 1000000/s}, {name: denied, burst: 0}]"), limits.Allow)
	if err != nil {
		b.Fatal(err)
	}
	keys := make([]string, 1<<20)
	for i := range keys {
		keys[i] = "user:" + strconv.Itoa(i)
	}
	for _, limit := range []string{"allowed", "denied"} {
		for _, distinct := range []int{1, 100_000, len(keys)} {
			for _, observed := range []bool{false, true} {
				b.Run(fmt.Sprintf("%s/keys=%d/observed=%t", limit, distinct, observed), func(b *testing.B) {
					n := &Node{config: Config{ID: "a", Logger: slog.New(slog.DiscardHandler)}.withRequiredDefaults()}
					core := node.Config{ID: "a", Boot: 1, Limits: set, Store: node.Memory(bucket.New(bucket.Config{Shards: ring.Partitions}))}
					if n.activity = n.newActivity(1); observed {
						core.Observer = n.activity
					}
					n.core = node.New(core)
					ctx, stop := context.WithCancel(b.Context())
					defer stop()
					go n.activity.traffic.Run(ctx)
					checks, answers := make([]node.Check, 100), make([]node.Answer, 100)
					for done := 0; done < b.N; done += len(checks) {
						for i := range checks {
							checks[i] = node.Check{Limit: limit, Key: keys[(done+i)%distinct], Cost: 1}
						}
						n.core.Check(ctx, 0, checks, answers)
					}
				})
			}
		}
	}
}
