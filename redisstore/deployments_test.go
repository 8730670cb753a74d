package redisstore

import (
	"crypto/tls"
	"crypto/x509"
	"net"
	"os"
	"regexp"
	"strconv"
	"strings"
	"testing"
	"time"

	"github.com/tokenring/tokenring/bucket"
	"github.com/tokenring/tokenring/test/support/certs"
	"github.com/tokenring/tokenring/test/support/redistest"
	"github.com/tokenring/tokenring/test/support/testneed"
	"github.com/tokenring/tokenring/test/support/wait"
)

func TestClusterWithUnknownEndpoints(t *testing.T) {
	t.Parallel()
	slotMoves(t, redistest.StartCluster(t, 2, "--cluster-preferred-endpoint-type", "unknown-endpoint"))
}

func TestClusterOnIPv6(t *testing.T) {
	t.Parallel()
	l, err := net.Listen("tcp", "[::1]:0")
	if err != nil {
		testneed.Missing(t, "IPv6 on loopback")
	}
	l.Close()
	c := redistest.StartCluster(t, 2, "--bind", "127.0.0.1", "::1", "--cluster-announce-ip", "::1")
	for _, n := range c.Nodes {
		n.Host = "::1"
	}
	for _, n := range c.Nodes {
		client := n.Client()
		wait.For(t, testTimeout, "the nodes to know their announced addresses", func() bool {
			return strings.Count(client.ClusterNodes(t.Context()).Val(), " ::1:") == len(c.Nodes)
		})
	}
	slotMoves(t, c)
}

// The certificates of an authority are valid for 127.0.0.1 and localhost, and the node is at 127.0.0.2.
func TestCertificateOfAClusterNode(t *testing.T) {
	for name, c := range map[string]struct {
		seed                   string
		own, trusted, accepted bool
	}{
		"its own":              {"redis.example", true, true, true},
		"that of the seed":     {"localhost", false, true, true},
		"that of another host": {"redis.example", false, true, false},
		"from an unknown CA":   {"localhost", true, false, false},
	} {
		authority := certs.New(t)
		if c.own {
			authority.Addrs = []net.IP{net.IPv4(127, 0, 0, 2)}
		}
		cert, key, ca := authority.Issue(t, t.TempDir(), "redis")
		port := strconv.Itoa(redistest.FreePort(t))
		redistest.Start(t, "--bind", "127.0.0.1", "127.0.0.2", "--tls-port", port, "--tls-cert-file", cert, "--tls-key-file", key, "--tls-auth-clients", "no")
		s := newStore(t, "rediss+cluster://"+c.seed) // not started, so it does not dial the seed
		node := s.router.(*cluster).node("127.0.0.2:" + port)
		trust(t, node.tls, ca, c.trusted)
		err := node.visit(t.Context(), func(c *conn) error { return c.Ping(t.Context()).Err() })
		if (err == nil) != c.accepted || err != nil && !strings.Contains(err.Error(), "x509") {
			t.Errorf("%s: %v, expected to be accepted: %v", name, err, c.accepted)
		}
	}
}

func trust(t *testing.T, c *tls.Config, ca string, trusted bool) {
	text, err := os.ReadFile(ca)
	if c.RootCAs = x509.NewCertPool(); err != nil || trusted && !c.RootCAs.AppendCertsFromPEM(text) {
		t.Fatalf("read %s: %v", ca, err)
	}
}

func TestACLOfTheManual(t *testing.T) {
	t.Parallel()
	manual, err := os.ReadFile("../docs/redis.md")
	line := string(regexp.MustCompile(`ACL SETUSER tokenring .*`).Find(manual))
	for _, call := range regexp.MustCompile(`redis\.call\('(\w+)'`).FindAllStringSubmatch(source, -1) {
		if !strings.Contains(line+" ", "+"+strings.ToLower(call[1])+" ") {
			t.Fatalf("the script calls %s, which %q lacks: %v", call[1], line, err)
		}
	}
	var command []any
	for word := range strings.FieldsSeq(line) {
		command = append(command, word)
	}
	single, c := redistest.Start(t), redistest.StartCluster(t, 2)
	servers := append([]*redistest.Server{single}, c.Nodes...)
	for _, server := range servers {
		server.Do(command...)
	}
	c.User = "tokenring:PASSWORD@"
	for _, url := range []string{"redis://" + c.User + single.Addr() + "/3", c.URL()} {
		s := newStore(t, url)
		for _, l := range []bucket.Limit{limit(t, 1, time.Hour, 5), century(t)} {
			mustTake(t, s, bucket.Take{Name: "api", Key: "k", Limit: l, Cost: 1})
		}
		if _, err := s.Memories(t.Context()); err != nil || len(report(t, s, bucket.UsageQuery{Name: "api"})) != 1 {
			t.Errorf("%s: expected its memory policy and one row of usage: %v", url, err)
		}
	}
	slotMoves(t, c)
	for _, server := range servers {
		if refused, err := server.Client().Do(t.Context(), "acl", "log").Slice(); err != nil || len(refused) > 0 {
			t.Errorf("Redis has refused %v: %v", refused, err)
		}
	}
}
