package redisstore

import (
	"bytes"
	"context"
	"crypto/tls"
	"crypto/x509"
	"errors"
	"log/slog"
	"net"
	"os"
	"regexp"
	"strings"
	"testing"
	"time"

	"github.com/redis/go-redis/v9"

	"github.com/tokenring/tokenring/bucket"
	"github.com/tokenring/tokenring/test/support/certs"
	"github.com/tokenring/tokenring/test/support/golden"
	"github.com/tokenring/tokenring/test/support/redistest"
	"github.com/tokenring/tokenring/test/support/wait"
)

// A distant Redis answers one round trip within the timeout, but not the two or more of a new connection.
const (
	distantDelay   = 80 * time.Millisecond
	distantTimeout = 150 * time.Millisecond
)

func tenTokens(t *testing.T) bucket.Take {
	return bucket.Take{Name: "api", Key: "k", Limit: limit(t, 0, 0, 10), Cost: 1}
}

// remaining peeks until Redis decides. Each attempt has the store's timeout as its deadline, as in a node.
func remaining(t *testing.T, s *Store, take bucket.Take) int64 {
	t.Helper()
	take.Cost = 0
	var o bucket.Outcome
	if wait.Until(testTimeout, func() bool {
		ctx, cancel := context.WithTimeout(t.Context(), s.shared.timeout)
		defer cancel()
		o = takeOne(ctx, s, take)
		return o.Err == nil
	}) != nil {
		t.Fatalf("Redis does not decide: %v", o.Err)
	}
	return o.Remaining
}

// waitForConnections waits until all servers have all their connections, without sending a check.
func waitForConnections(t *testing.T, s *Store) {
	t.Helper()
	servers, err := s.router.all(t.Context())
	if err != nil {
		t.Fatal(err)
	}
	for _, sv := range servers {
		waitForIdle(t, sv, connections)
	}
}

func waitForScript(t *testing.T, s *Store, c *redis.Client) {
	t.Helper()
	wait.For(t, testTimeout, "the script to be loaded", func() bool {
		known := s.shared.script.Exists(t.Context(), c).Val()
		return len(known) == 1 && known[0]
	})
}

func TestDistantRedis(t *testing.T) {
	distant := func(t *testing.T, secure *tls.Config) string {
		return ":s3cret@" + redistest.StartProxy(t, redistest.Start(t, "--requirepass", "s3cret"), distantDelay, secure).Addr() + "/1"
	}
	store := func(t *testing.T, url string) *Store {
		return newStoreWith(t, Config{URL: url, Timeout: distantTimeout})
	}
	for name, newDistant := range map[string]func(*testing.T) *Store{
		"one server": func(t *testing.T) *Store { return store(t, "redis://"+distant(t, nil)) },
		"shards":     func(t *testing.T) *Store { return store(t, "redis://"+distant(t, nil)+",redis://"+distant(t, nil)) },
		"TLS": func(t *testing.T) *Store {
			secure, roots := certificate(t)
			s := store(t, "rediss://"+distant(t, secure))
			s.router.(*shards).servers[0].address.tls.RootCAs = roots
			return s
		},
		"cluster": func(t *testing.T) *Store {
			node := redistest.StartCluster(t, 1).Nodes[0]
			proxy := redistest.StartProxy(t, node, distantDelay, nil)
			_, port, _ := net.SplitHostPort(proxy.Addr())
			if err := node.Client().ConfigSet(t.Context(), "cluster-announce-port", port).Err(); err != nil {
				t.Fatal(err)
			}
			return store(t, "redis+cluster://"+proxy.Addr())
		},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			s := newDistant(t)
			s.Start()
			waitForConnections(t, s)
			if got := remaining(t, s, tenTokens(t)); got != 10 {
				t.Errorf("%d tokens remain, want 10", got)
			}
		})
	}
}

func certificate(t *testing.T) (*tls.Config, *x509.CertPool) {
	cert, key, ca := certs.New(t).Issue(t, t.TempDir(), "redis")
	pair, err := tls.LoadX509KeyPair(cert, key)
	pem, missing := os.ReadFile(ca)
	if err = errors.Join(err, missing); err != nil {
		t.Fatal(err)
	}
	roots := x509.NewCertPool()
	roots.AppendCertsFromPEM(pem)
	return &tls.Config{Certificates: []tls.Certificate{pair}}, roots
}

// Without Start, checks that give up do not end the attempt to connect.
func TestDistantRedisWithoutStart(t *testing.T) {
	t.Parallel()
	rs := redistest.Start(t)
	s := newStoreWith(t, Config{URL: "redis://" + redistest.StartProxy(t, rs, distantDelay, nil).Addr(), Timeout: distantTimeout})
	take := tenTokens(t)
	rs.Pause()
	if o := takeOne(t.Context(), s, take); !errors.Is(o.Err, errConnecting) {
		t.Fatalf("the first check got %+v, want to give up on the connection", o)
	}
	rs.Resume()
	if got := remaining(t, s, take); got != 10 {
		t.Errorf("%d tokens remain, want 10: the check that gave up was not sent", got)
	}
}

// A check whose reply is lost costs its connection, and is not sent again.
func TestLostReply(t *testing.T) {
	t.Parallel()
	rs := redistest.Start(t)
	proxy := redistest.StartProxy(t, rs, distantDelay, nil)
	s := withoutProbes(newStoreWith(t, Config{URL: "redis://" + proxy.Addr(), Timeout: distantTimeout}))
	s.Start()
	waitForConnections(t, s)
	proxy.Mute()
	take := tenTokens(t)
	if o := takeOne(t.Context(), s, take); o.Err == nil {
		t.Fatalf("got %+v without a reply", o)
	}
	if got := remaining(t, s, take); got < 9 {
		t.Errorf("%d tokens of 10 remain after one check", got)
	}
}

// A check that finds its connection closed was not sent. It waits for a new one, and is charged once.
func TestConnectionsClosedByRedis(t *testing.T) {
	t.Parallel()
	rs := redistest.Start(t)
	s, client := withoutProbes(newStore(t, rs.URL())), rs.Client()
	s.Start()
	for left := int64(9); left > 6; left-- {
		waitForConnections(t, s)
		if err := client.ClientKillByFilter(t.Context(), "type", "normal").Err(); err != nil {
			t.Fatal(err)
		}
		if d := mustTake(t, s, tenTokens(t)); d.Remaining != left {
			t.Fatalf("got %+v, want %d remaining", d, left)
		}
	}
}

// Without any check, a store loads the script again and reconnects.
func TestIdleStoreRecovers(t *testing.T) {
	for name, harm := range map[string]func(*testing.T, *redistest.Server){
		"restart": func(_ *testing.T, rs *redistest.Server) { rs.Kill(); rs.Restart() },
		"SCRIPT FLUSH": func(t *testing.T, rs *redistest.Server) {
			if err := rs.Client().ScriptFlush(t.Context()).Err(); err != nil {
				t.Fatal(err)
			}
		},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			rs := redistest.Start(t)
			s := newStore(t, rs.URL())
			s.Start()
			waitForConnections(t, s)
			harm(t, rs)
			waitForScript(t, s, rs.Client())
			remaining(t, s, tenTokens(t))
		})
	}
}

// The old primary refuses to write, and its address leads to the new one.
func TestFailoverBehindOneAddress(t *testing.T) {
	t.Parallel()
	old, promoted := redistest.Start(t), redistest.Start(t)
	proxy := redistest.StartProxy(t, old, 0, nil)
	s := newStore(t, "redis://"+proxy.Addr())
	s.Start()
	waitForConnections(t, s)
	proxy.Switch(promoted)
	host, port, _ := net.SplitHostPort(promoted.Addr())
	if err := old.Client().Do(t.Context(), "replicaof", host, port).Err(); err != nil {
		t.Fatal(err)
	}
	wait.For(t, testTimeout, "the new primary to decide", func() bool { return takeOne(t.Context(), s, tenTokens(t)).Err == nil })
}

// An attempt to connect that gets no answer delays neither the next one nor Close.
func TestAttemptWithoutAnswer(t *testing.T) {
	t.Parallel()
	rs := redistest.Start(t)
	proxy := redistest.StartProxy(t, rs, 0, nil)
	rs.Pause()
	config := Config{URL: "redis://" + proxy.Addr(), Timeout: time.Hour}
	used, closed := newStoreWith(t, config), newStoreWith(t, config)
	used.Start()
	closed.Start()
	wait.For(t, testTimeout, "attempts to connect", func() bool { return proxy.Accepted() >= 2 })
	ctx, cancel := context.WithTimeout(t.Context(), testTimeout)
	defer cancel()
	if err := closed.Close(ctx); err != nil {
		t.Errorf("close while connecting: %v", err)
	}
	proxy.Mute()
	rs.Resume()
	if o := takeOne(ctx, used, tenTokens(t)); o.Err != nil {
		t.Error(o.Err)
	}
}

// Checks and the log say why Redis refuses a connection, also if that takes longer than a check may.
func TestRefusedConnection(t *testing.T) {
	rs := redistest.Start(t, "--requirepass", "s3cret", "--databases", "2")
	addr := redistest.StartProxy(t, rs, distantDelay, nil).Addr()
	for name, c := range map[string]struct{ url, reply string }{
		"wrong password": {"redis://:wr0ng@" + addr, "WRONGPASS"},
		"no password":    {"redis://" + addr, "NOAUTH"},
		"cluster":        {"redis+cluster://:wr0ng@" + addr, "WRONGPASS"},
		"wrong database": {"redis://:s3cret@" + addr + "/2", "DB index is out of range"},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			var log bytes.Buffer // read after Close
			s := newStoreWith(t, Config{URL: c.url, Timeout: distantDelay / 2, Logger: slog.New(slog.NewTextHandler(&log, nil))})
			wait.For(t, testTimeout, "a check to fail with "+c.reply, func() bool {
				err := takeOne(t.Context(), s, tenTokens(t)).Err
				return err != nil && strings.Contains(err.Error(), c.reply)
			})
			if err := s.Close(t.Context()); err != nil {
				t.Fatal(err)
			}
			got := log.String()
			hasPassword := strings.Contains(got, "wr0ng") || strings.Contains(got, "s3cret")
			if !strings.Contains(got, c.reply) || !strings.Contains(got, addr) || hasPassword {
				t.Errorf("the log has %q, want %q and %s, and no password", got, c.reply, addr)
			}
			// The text of the reply depends on the version of Redis, so only the message is compared.
			record := regexp.MustCompile(`msg="([^"]*)".*` + c.reply).FindStringSubmatch(got)
			if record == nil {
				t.Fatalf("no record has the reply: %q", got)
			}
			golden.Text(t, "", record[1], addr, "ADDRESS")
		})
	}
}
