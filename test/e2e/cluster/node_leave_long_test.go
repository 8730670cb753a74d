//go:build long

package cluster

import (
	"bufio"
	"io"
	"net"
	"strings"
	"testing"

	"github.com/tokenring/tokenring/test/internal/fixture"
	"github.com/tokenring/tokenring/test/support/harness"
)

// A node that leaves is not taken for dead. The others decide for its keys, and no answer is degraded in
// between.
func TestLeaveUnderLoad(t *testing.T) {
	c := harness.Start(t, harness.Config{Nodes: 3, Limits: loadLimits})
	nodes := c.Nodes()
	l := fixture.StartLoad(t, fixture.LoadClients, nodes[:2], func(client, i int) harness.Check {
		return harness.Check{Limit: "api", Key: loadKey(client*7 + i)}
	})
	l.Await(t, 2000)
	nodes[2].Leave()
	l.Await(t, 2000)
	if got := nodes[0].State(nodes[2].ID); got != "" {
		t.Errorf("the node that left is listed as %q", got)
	}
	for _, s := range l.End() {
		if s.Err != nil || s.Answer.Degraded {
			t.Errorf("a caller of %s got %+v, %v", s.Asked, s.Answer, s.Err)
		}
	}
}

// A client that never completes its request uses up the time that a leaving node has for clients. The node
// still says goodbye to the others.
func TestLeaveWithASlowClient(t *testing.T) {
	c := harness.Start(t, harness.Config{Nodes: 2, Limits: loadLimits})
	c.WaitSettled(true)
	leaver := c.Nodes()[0]
	conn, err := net.Dial("tcp", leaver.HTTP)
	if err != nil {
		t.Fatal(err)
	}
	defer conn.Close()
	if _, err := io.WriteString(conn, "POST /v1/check HTTP/1.1\r\nHost: node\r\nExpect: 100-continue\r\nContent-Length: 100\r\n\r\n"); err != nil {
		t.Fatal(err)
	}
	if line, err := bufio.NewReader(conn).ReadString('\n'); !strings.Contains(line, "100 Continue") {
		t.Fatalf("the node does not wait for the body: %q, error %v", line, err)
	}
	leaver.Leave()
	if log := leaver.Log(); !strings.Contains(log, "client connections were closed") || strings.Contains(log, "could not notify") {
		t.Error("want a warning of the client in the log, and none of the goodbye")
	}
}
