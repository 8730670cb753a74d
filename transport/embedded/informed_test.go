package embedded_test

import (
	"bufio"
	"context"
	"fmt"
	"log/slog"
	"net"
	"net/http"
	"testing"
	"time"

	"github.com/tokenring/tokenring/node/limits"
	"github.com/tokenring/tokenring/transport/embedded"
)

// firstStatus starts a node that has a check waiting at its port, and returns the status of the response.
func firstStatus(t *testing.T, seed string) int {
	t.Helper()
	c := quietConfig("new")
	c.Join = []string{seed}
	c.Ports.HTTP = listen()
	conn, err := net.Dial("tcp", c.Ports.HTTP.Addr().String())
	if err != nil {
		t.Fatal(err)
	}
	defer conn.Close()
	fmt.Fprint(conn, "GET /v1/authorize/default HTTP/1.1\r\nHost: localhost\r\nConnection: close\r\n\r\n")
	n, err := embedded.Run(t.Context(), c)
	if err != nil {
		t.Fatal(err)
	}
	defer n.Stop(context.Background())
	response, err := http.ReadResponse(bufio.NewReader(conn), nil)
	if err != nil {
		t.Fatal(err)
	}
	defer response.Body.Close()
	return response.StatusCode
}

func quietConfig(id string) embedded.Config {
	return embedded.Config{
		ID: id, Gossip: "127.0.0.1:0", Ports: embedded.Ports{Peer: listen()}, ForwardTimeout: time.Minute, Logger: slog.New(slog.DiscardHandler),
	}
}

func TestFirstCheckOfAJoiningNodeKnowsTheBans(t *testing.T) {
	seed, err := embedded.Run(t.Context(), quietConfig("seed"))
	if err != nil {
		t.Fatal(err)
	}
	defer seed.Stop(context.Background())
	if _, err := seed.Limits().PutLayer("", limits.Ban, limits.ID{Limit: limits.DefaultName, Key: "127.0.0.1"}, 0, time.Time{}); err != nil {
		t.Fatal(err)
	}
	if status := firstStatus(t, seed.GossipAddr()); status != http.StatusTooManyRequests {
		t.Errorf("a banned client gets the status %d", status)
	}
}
