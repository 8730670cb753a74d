package embedded_test

import (
	"context"
	"fmt"
	"log"
	"log/slog"
	"net"
	"net/http"
	"net/http/httptest"

	"github.com/tokenring/tokenring/node/limits"
	"github.com/tokenring/tokenring/transport/client"
	"github.com/tokenring/tokenring/transport/embedded"
)

// This service rate-limits its HTTP clients with an embedded node. To run several instances that share each limit, list
// them in Config.Join.
func Example() {
	set, err := limits.Parse([]byte("limits: [{name: api, rate: 1/h, burst: 2}]"), limits.Allow)
	if err != nil {
		log.Fatal(err)
	}
	n, err := embedded.Run(context.Background(), embedded.Config{
		ID:     "instance-1",
		Limits: set,
		Logger: slog.New(slog.DiscardHandler),
		// These two settings pick free ports for the example. A real service omits them, and gets ports 7946 and 7947.
		Gossip: "127.0.0.1:0",
		Ports:  embedded.Ports{Peer: listen()},
	})
	if err != nil {
		log.Fatal(err)
	}
	defer n.Stop(context.Background())

	hello := http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) { fmt.Fprint(w, "hello") })
	service := httptest.NewServer(n.Client().Middleware(client.HTTPConfig{Limit: "api"})(hello))
	defer service.Close()
	for range 3 {
		resp, err := http.Get(service.URL)
		if err != nil {
			log.Fatal(err)
		}
		resp.Body.Close()
		fmt.Println(resp.Status)
	}
	// Output:
	// 200 OK
	// 200 OK
	// 429 Too Many Requests
}

func listen() net.Listener {
	l, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		log.Fatal(err)
	}
	return l
}
