package embedded_test

import (
	"context"
	"log/slog"
	"testing"
	"time"

	"github.com/tokenring/tokenring/node/limits"
	"github.com/tokenring/tokenring/test/support/redistest"
	"github.com/tokenring/tokenring/test/support/wait"
	"github.com/tokenring/tokenring/transport/embedded"
)

// runOnRedis starts a node in Redis mode whose limit api has these fields.
func runOnRedis(t *testing.T, server *redistest.Server, fields string) *embedded.Node {
	set, err := limits.Parse([]byte("limits: [{name: api, "+fields+"}]"), limits.Allow)
	if err != nil {
		t.Fatal(err)
	}
	n, err := embedded.Run(t.Context(), embedded.Config{
		ID: "node", Limits: set, Gossip: "127.0.0.1:0", Ports: embedded.Ports{Peer: listen()}, ForwardTimeout: time.Minute,
		Backend: embedded.BackendRedis, RedisURL: server.URL(), Logger: slog.New(slog.DiscardHandler),
	})
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = n.Stop(context.Background()) })
	return n
}

func TestIdleKeysInRedisGetKeepUsage(t *testing.T) {
	server := redistest.Start(t)
	a, err := runOnRedis(t, server, "quota: 10/year").Client().Allow(t.Context(), "api", "idle")
	if err != nil || a.Remaining != 9 {
		t.Fatalf("got %+v and %v", a, err)
	}
	runOnRedis(t, server, "quota: 10/year, keep_usage: 7d")
	redis := server.Client()
	wait.For(t, 20*time.Second, "the key to outlive its period", func() bool {
		return redis.TTL(t.Context(), "tokenring{}quota:api\x00idle").Val() > a.ResetAfter+6*24*time.Hour
	})
}

func TestIdleKeysInRedisGetALongerWindow(t *testing.T) {
	server := redistest.Start(t)
	if a, err := runOnRedis(t, server, "window: 5/15m").Client().Allow(t.Context(), "api", "idle"); err != nil || a.Remaining != 4 {
		t.Fatalf("got %+v and %v", a, err)
	}
	runOnRedis(t, server, "window: 5/15m, overrides: [{key: idle, window: 5/24h}]")
	redis := server.Client()
	wait.For(t, 20*time.Second, "the key to get the longer window", func() bool {
		return redis.TTL(t.Context(), "tokenring{}window:api\x00idle").Val() > 23*time.Hour
	})
}
