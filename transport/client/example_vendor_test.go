package client_test

import (
	"context"
	"errors"
	"fmt"
	"log"
	"log/slog"
	"net/http"
	"net/http/httptest"
	"strings"
	"time"

	"github.com/tokenring/tokenring/node/limits"
	"github.com/tokenring/tokenring/transport/client"
	"github.com/tokenring/tokenring/transport/embedded"
)

// A vendor limits both requests and tokens. Each request waits once for both. The vendor's 429 pauses the key for the workers
// of all processes.
func ExampleClient_RoundTripper_severalLimits() {
	c, stop := embed(`limits:
  - {name: tokens, rate: 200k/m, max_wait: 1m, max_pause: 10m}
  - {name: requests, rate: 500/m, max_wait: 1m, colocate_with: tokens}`)
	defer stop()
	vendor := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) {
		w.Header().Set("Retry-After", "300")
		w.WriteHeader(http.StatusTooManyRequests)
	}))
	defer vendor.Close()

	paced := &http.Client{Timeout: time.Minute, Transport: c.RoundTripper(client.RoundTripperConfig{
		Key: "our-account",
		Choose: func(r *http.Request, check *client.Check) bool {
			check.Limits = []string{"requests", "tokens"}
			check.Costs = []int64{1, 1 + r.ContentLength/4} // an estimate
			return true
		},
	})}
	for range 2 {
		r, err := paced.Post(vendor.URL, "text/plain", strings.NewReader("Summarize this text."))
		if err != nil {
			fmt.Println("not sent, since the pause outlasts the timeout:", errors.Is(err, client.ErrWaitTooLong))
			continue
		}
		r.Body.Close()
		fmt.Println(r.Status)
	}
	// Output:
	// 429 Too Many Requests
	// not sent, since the pause outlasts the timeout: true
}

// The limit's max_pause caps a pause.
func ExampleClient_Pause() {
	c, stop := embed("limits: [{name: vendor, rate: 50/s, max_pause: 10m}]")
	defer stop()
	ctx := context.Background()

	if _, err := c.Pause(ctx, "vendor", "our-account", time.Hour); err != nil {
		log.Fatal(err)
	}
	a, err := c.Allow(ctx, "vendor", "our-account")
	if err != nil {
		log.Fatal(err)
	}
	fmt.Println(a.Allowed, a.PausedFor.Round(time.Minute))
	// Output:
	// false 10m0s
}

// embed starts a cluster of one node in this process, and returns its client.
func embed(file string) (c *client.Client, stop func()) {
	set, err := limits.Parse([]byte(file), limits.Allow)
	if err != nil {
		log.Fatal(err)
	}
	n, err := embedded.Run(context.Background(), embedded.Config{
		ID: "node-1", Limits: set, Gossip: "127.0.0.1:0", Ports: embedded.Ports{Peer: listen()},
		ForwardTimeout: time.Minute, Logger: slog.New(slog.DiscardHandler),
	})
	if err != nil {
		log.Fatal(err)
	}
	return n.Client(), func() { n.Stop(context.Background()) }
}
