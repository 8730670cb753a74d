package cluster

import (
	"bufio"
	"io"
	"net"
	"strings"
	"testing"
	"time"

	"github.com/tokenring/tokenring/test/support/harness"
	"github.com/tokenring/tokenring/test/support/long"
	"github.com/tokenring/tokenring/test/support/wait"
)

// A node that leaves is not taken for dead. The others decide for its keys, and no answer is degraded in
// between.
func TestLeaveUnderLoad(t *testing.T) {
	long.Only(t)
	c := harness.Start(t, harness.Config{Nodes: 3, Limits: loadLimits})
	nodes := c.Nodes()
	l := startLoad(t, loadClients, nodes[:2], func(client, i int) harness.Check {
		return harness.Check{Limit: "api", Key: loadKey(client*7 + i)}
	})
	l.await(t, 2000)
	nodes[2].Leave()
	l.await(t, 2000)
	if got := nodes[0].State(nodes[2].ID); got != "" {
		t.Errorf("the node that left is listed as %q", got)
	}
	for _, s := range l.end() {
		if s.err != nil || s.answer.Degraded {
			t.Errorf("a caller of %s got %+v, %v", s.asked, s.answer, s.err)
		}
	}
}

// A client that never completes its request uses up the time that a leaving node has for clients. The node
// still says goodbye to the others.
func TestLeaveWithASlowClient(t *testing.T) {
	long.Only(t)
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

// The last node has nobody to hand over to, and decides until it closes its ports.
func TestTheLastNodeDecidesWhileItLeaves(t *testing.T) {
	last := harness.Start(t, harness.Config{Nodes: 1, Limits: loadLimits}).Nodes()[0]
	begin := time.Now()
	last.BeginLeaving()
	wait.For(t, harness.Slow, "the last node to begin to leave", func() bool { return !last.Ready() })
	for last.Running() {
		a, err := last.Check(inTime(t), harness.Check{Limit: "api", Key: "last"})
		if err != nil {
			break // it has closed its ports
		}
		if a.Degraded || a.Node != last.ID {
			t.Errorf("the last node answered %+v", a)
		}
	}
	if err := last.Wait(); err != nil {
		t.Errorf("the last node left with %v:\n%s", err, last.Log())
	}
	t.Logf("the last node ended after %v", time.Since(begin).Round(time.Millisecond))
}
