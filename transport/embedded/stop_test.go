package embedded_test

import (
	"bufio"
	"io"
	"log/slog"
	"net"
	"net/http"
	"testing"

	"github.com/tokenring/tokenring/test/long"
	"github.com/tokenring/tokenring/transport/embedded"
)

// An error of Stop becomes an exit status, which a supervisor takes for a crash.
func TestAnOpenScrapeDoesNotFailTheStop(t *testing.T) {
	long.Only(t)
	t.Parallel()
	port := listen()
	n, err := embedded.Run(t.Context(), embedded.Config{
		ID: "a", Gossip: "127.0.0.1:0", Ports: embedded.Ports{Peer: listen(), Metrics: port}, Logger: slog.New(slog.DiscardHandler),
	})
	if err != nil {
		t.Fatal(err)
	}
	scraper := succeed(net.Dial("tcp", port.Addr().String()))
	defer scraper.Close()
	// The response starts before the server waits for the rest of the body, which never comes.
	succeed(io.WriteString(scraper, "GET /metrics HTTP/1.1\r\nHost: a\r\nExpect: 100-continue\r\nContent-Length: 20\r\n\r\n"))
	defer succeed(http.ReadResponse(bufio.NewReader(scraper), nil)).Body.Close()
	if err := n.Stop(t.Context()); err != nil {
		t.Error(err)
	}
}
