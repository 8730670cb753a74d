package embedded_test

import (
	"log/slog"
	"strings"
	"testing"

	"github.com/tokenring/tokenring/transport/embedded"
)

func TestRedisModeWithoutJoinWarns(t *testing.T) {
	for _, c := range []struct {
		backend string
		join    []string
		warns   bool
	}{
		{embedded.BackendRedis, nil, true},
		{embedded.BackendRedis, []string{"127.0.0.1:1"}, false},
		{embedded.BackendCluster, nil, false},
	} {
		var log strings.Builder
		peer := listen()
		defer peer.Close()
		succeed(embedded.New(embedded.Config{
			ID: "a", Backend: c.backend, RedisURL: "redis://127.0.0.1:1", Join: c.join, Ports: embedded.Ports{Peer: peer},
			Logger: slog.New(slog.NewTextHandler(&log, nil)),
		}))
		if warns := strings.Contains(log.String(), "without --join do not share bans"); warns != c.warns {
			t.Errorf("%s with the seeds %q logs %q", c.backend, c.join, &log)
		}
	}
}
