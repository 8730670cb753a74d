package resp

import (
	"fmt"
	"slices"
	"testing"
	"time"

	"github.com/redis/go-redis/v9"

	"github.com/tokenring/tokenring/test/support/harness"
)

// A cluster client routes commands with options by their key, and each node continues what another has begun.
func TestReservationsAndLockouts(t *testing.T) {
	settings := config(2)
	settings.Limits = "limits: [{name: vendor, rate: 1/h, burst: 1, max_wait: 2h}, {name: login, window: 1/1h, lockout: 24h}]"
	ctx, nodes := t.Context(), harness.Start(t, settings).Nodes()
	cluster := redis.NewClusterClient(&redis.ClusterOptions{Addrs: []string{nodes[0].RESP}})
	defer cluster.Close()
	for _, key := range forKeys("KEY") {
		pipeline := cluster.Pipeline()
		for range 4 {
			pipeline.Do(ctx, "TOKENRING.CHECK", "vendor", key, "MAX_WAIT_MS", (24 * time.Hour).Milliseconds())
		}
		commands, err := pipeline.Exec(ctx)
		if err != nil {
			t.Fatal(err)
		}
		var got []string
		for _, c := range commands {
			reply, err := c.(*redis.Cmd).Int64Slice()
			if err != nil || len(reply) != 6 {
				t.Fatal(reply, err)
			}
			got = append(got, fmt.Sprint(reply[0], (time.Duration(reply[5])*time.Millisecond).Round(time.Hour)))
		}
		if expected := []string{"0 0s", "0 1h0m0s", "0 2h0m0s", "1 0s"}; !slices.Equal(got, expected) {
			t.Fatalf("%s: verdicts and waits are %q, expected %q", key, got, expected)
		}
	}

	dial(t, nodes[0]).Expect(forKeys("TOKENRING.CHECK login KEY DRY_RUN -> [0 1 1 -1 0]", "TOKENRING.CHECK login KEY WITHLOCKED -> [0 1 0 -1 3600 0]",
		"TOKENRING.CHECK login KEY WITHLOCKED -> [1 1 0 86400 86400 1]")...)
	w := dial(t, nodes[1])
	w.Expect(forKeys("DEL KEY -> 0", "TOKENRING.CHECK login KEY -1 -> [0 1 0 …]", "TOKENRING.CHECK login KEY DRY_RUN WITHLOCKED -> [1 1 0 … 1]")...)
	for _, key := range forKeys("KEY") {
		nodes[1].Operate("DELETE", "/v1/keys/login?key="+key, "")
	}
	w.Expect(forKeys("TOKENRING.CHECK login KEY WITHLOCKED -> [0 1 0 -1 3600 0]")...)
}
