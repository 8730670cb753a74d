package httpapi

import (
	"bufio"
	"context"
	"crypto/tls"
	"fmt"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/tokenring/tokenring/test/support/certs"
)

const (
	pacedLimits = `limits:
- {name: paced, rate: 1/s, burst: 1, max_wait: 3s}
- {name: slow, rate: 2/m, burst: 1, max_wait: 1h}
- {name: per-key, rate: 1/s, burst: 1, max_wait: 1m}
- {name: trial, rate: 1/s, burst: 1, max_wait: 1m, shadow: true}
- {name: plain, rate: 1/s, burst: 1}
- {name: login, window: 1/1m}`
	patient = "?max_wait_ms=3600000"
)

func from(client int) string { return fmt.Sprint("X-Forwarded-For: 203.0.113.", client) }

func TestGatewaysSleepInOrder(t *testing.T) {
	for _, target := range []string{"paced" + patient, "paced;max_wait_ms=3600000/shop?max_wait_ms=0"} {
		inBubble(t, pacedLimits, Config{}, func(t *testing.T, b *bubble) {
			var waiting []*client
			for range 4 {
				waiting = append(waiting, b.send(get("/v1/authorize/"+target)))
			}
			b.expect(b.send(get("/v1/authorize/"+target)), 429, 0, "Retry-After", "4") // beyond max_wait
			b.expect(b.send(get("/v1/authorize/paced")), 429, 0, "Retry-After", "4")
			b.expect(b.send(get("/v1/authorize/paced;max_wait_ms=2999")), 429, 0)
			if got := b.asleep(); got != 3 {
				t.Errorf("%v sleepers, expected 3", got)
			}
			for i, c := range waiting {
				b.expect(c, 200, time.Duration(i)*time.Second,
					"X-RateLimit-Reset", "1", "X-RateLimit-Remaining", "0", "RateLimit", `"paced";r=0;t=1`, "Retry-After", "")
			}
			b.expect(b.send(get("/v1/authorize/"+target)), 200, 4*time.Second) // the denials took nothing
		})
	}
}

func TestRequestsThatDoNotSleep(t *testing.T) {
	inBubble(t, pacedLimits, Config{}, func(t *testing.T, b *bubble) {
		for target, second := range map[string]int{
			"trial" + patient: 200, "plain" + patient: 429, "login;max_wait_ms=5000": 429, "paced": 429,
		} {
			b.expect(b.send(get("/v1/authorize/"+target)), 200, 0)
			b.expect(b.send(get("/v1/authorize/"+target)), second, 0)
		}
		b.expect(b.send(get("/v1/authorize/paced;dry_run=true")), 429, 0)
		b.expect(b.send(get("/v1/authorize/paced;dry_run=true"+patient)), 200, 0)
		// Other callers sleep themselves. The dry runs have reserved nothing.
		if res := b.expect(b.send(get("/v1/check"+patient+"&limit=paced")), 200, 0); !strings.Contains(res.body, `"wait_ms":1000,`) {
			t.Errorf("%s, expected a wait of 1 s", res.body)
		}
	})
}

// The sleep is longer than the read and write timeouts, and the connection has unread bytes.
func TestConnectionOutlivesSleep(t *testing.T) {
	inBubble(t, pacedLimits, Config{}, func(t *testing.T, b *bubble) {
		const target = "/v1/authorize/slow" + patient
		c := b.send(get(target))
		b.expect(c, 200, 0)
		c.send(get(target))
		b.expect(c, 200, 30*time.Second)

		withBody := post(target, strings.Repeat("b", 3*maxKept))
		c.send(withBody[:maxKept])
		synctest.Wait()
		go c.send(withBody[maxKept:] + get(target))
		b.expect(c, 200, 60*time.Second)
		synctest.Wait()
		c.send(get("/healthz"))
		b.expect(c, 200, 90*time.Second)
		if res := b.expect(c, 200, 90*time.Second); !strings.Contains(res.body, "ok") {
			t.Errorf("%q, expected the response to the pipelined request", res.body)
		}
	})
}

// A sleep ends by interrupting a read, which must leave a TLS connection usable.
func TestSleepOverTLS(t *testing.T) {
	certFile, keyFile, _ := certs.New(t).Issue(t, t.TempDir(), "node")
	cert, err := tls.LoadX509KeyPair(certFile, keyFile)
	if err != nil {
		t.Fatal(err)
	}
	// A pipe has no buffer for session tickets.
	settings := &tls.Config{Certificates: []tls.Certificate{cert}, SessionTicketsDisabled: true}
	inBubble(t, pacedLimits, Config{TLS: settings}, func(t *testing.T, b *bubble) {
		pipe := b.dial()
		secured := tls.Client(pipe, &tls.Config{InsecureSkipVerify: true}) // the bubble's clock is before the certificate's start
		c := &client{t, secured, bufio.NewReader(secured)}
		for i := range 3 {
			c.send(get("/v1/authorize/slow" + patient))
			b.expect(c, 200, time.Duration(i)*30*time.Second)
		}
		c.send(get("/v1/authorize/slow" + patient))
		synctest.Wait()
		before := b.asleep()
		pipe.Close()
		if synctest.Wait(); before != 1 || b.asleep() != 0 {
			t.Errorf("%v sleepers before the disconnect and %v after it, expected 1 and 0", before, b.asleep())
		}
	})
}

func TestSleepersAreBounded(t *testing.T) {
	inBubble(t, pacedLimits, Config{MaxSleepers: 20}, func(t *testing.T, b *bubble) {
		send := func(client int) *client { return b.send(get("/v1/authorize/per-key"+patient, from(client))) }
		var first *client
		for client := range 10 {
			b.expect(send(client), 200, 0)
			if c := send(client); client == 0 {
				first = c
			}
			send(client)
			b.expect(send(client), 429, 0, "Retry-After", "3")
		}
		b.expect(send(10), 200, 0) // it has a token, and so needs no slot
		b.expect(send(10), 429, 0, "Retry-After", "1")
		const refused = "tokenring_sleepers_refused_total"
		if share, full := b.metric(refused, "share"), b.metric(refused, "full"); share != 9 || full != 3 || b.asleep() != 20 {
			t.Errorf("%v asleep, refused %v by share and %v when full, expected 20, 9 and 3", b.asleep(), share, full)
		}
		first.Close()
		synctest.Wait()
		b.expect(send(10), 200, time.Second) // in the freed slot, and its denial has reserved nothing
	})
}

func TestShareOfSleepers(t *testing.T) {
	for name, c := range map[string]struct {
		headers func(i int) []string
		status  int
		at      time.Duration
	}{
		"one address with many keys": {func(i int) []string { return []string{from(1), fmt.Sprint("X-Api-Key: k", i)} }, 429, 0},
		"one key at many addresses":  {func(i int) []string { return []string{from(i), "X-Api-Key: k"} }, 429, 0},
		"a gateway that names none":  {func(i int) []string { return []string{fmt.Sprint("X-Api-Key: k", i)} }, 200, time.Second},
	} {
		t.Run(name, func(t *testing.T) {
			inBubble(t, pacedLimits, Config{MaxSleepers: 20}, func(t *testing.T, b *bubble) {
				var last *client
				for i := range 3 {
					b.send(get("/v1/authorize/per-key", c.headers(i)...)).receive("GET") // empties the bucket
					last = b.send(get("/v1/authorize/per-key"+patient, c.headers(i)...))
				}
				b.expect(last, c.status, c.at)
			})
		})
	}
}

// Close wakes sleepers first. Their responses must not invite a gateway to reuse a connection that is about to be closed.
func TestWokenSleeperEndsItsConnection(t *testing.T) {
	inBubble(t, pacedLimits, Config{}, func(t *testing.T, b *bubble) {
		const target = "/v1/authorize/per-key" + patient
		b.expect(b.send(get(target)), 200, 0)
		sleeper := b.send(get(target))
		ctx, cancel := context.WithTimeout(t.Context(), time.Second)
		defer cancel()
		b.server.sleepers.Close(ctx)
		if !b.expect(sleeper, 429, 0).Close {
			t.Error("the response lacks Connection: close")
		}
	})
}

func TestCloseWithSleepers(t *testing.T) {
	for timeout, inTime := range map[time.Duration]int{4 * time.Second: 3, 2 * time.Second: 1, time.Hour: 3} {
		inBubble(t, pacedLimits, Config{}, func(t *testing.T, b *bubble) {
			const target = "/v1/authorize/per-key" + patient + "&deny_status=403"
			// fasthttp finds idle connections by the real clock, so none may stay open in the bubble.
			b.expect(b.send(get(target, "Connection: close")), 200, 0)
			var waiting []*client
			for range 6 {
				waiting = append(waiting, b.send(get(target)))
			}
			ctx, cancel := context.WithTimeout(t.Context(), timeout)
			defer cancel()
			closed := make(chan error, 1)
			go func() { closed <- b.server.Close(ctx) }()
			for i := inTime; i < len(waiting); i++ {
				b.expect(waiting[i], 403, 0, "Retry-After", fmt.Sprint(i+2))
			}
			for i, c := range waiting[:inTime] {
				b.expect(c, 200, time.Duration(i+1)*time.Second)
			}
			if err := <-closed; err != nil {
				t.Error(err)
			}
			if _, ok := b.server.sleepers.Acquire("k", ""); ok {
				t.Error("a closed server admits a sleeper")
			}
		})
	}
}

func TestAbandonedStartTimeGoesToALaterRequest(t *testing.T) {
	inBubble(t, pacedLimits, Config{}, func(t *testing.T, b *bubble) {
		send := func() *client { return b.send(get("/v1/authorize/paced" + patient)) }
		b.expect(send(), 200, 0)
		first, second, third := send(), send(), send()
		first.Close()
		synctest.Wait()
		b.expect(b.send(get("/v1/authorize/paced")), 429, 0)
		b.expect(b.send(get("/v1/authorize/paced;max_wait_ms=999")), 429, 0)
		standby := send()
		b.expect(send(), 429, 0) // the queue is full again
		b.expect(standby, 200, time.Second, "Retry-After", "")
		second.Close()
		b.expect(third, 200, 2*time.Second)
		b.expect(send(), 200, 3*time.Second) // in the place of the third
	})
}

func TestLockedKeyGetsNoAbandonedStartTime(t *testing.T) {
	inBubble(t, "limits: [{name: paced, rate: 1/s, burst: 1, max_wait: 1s, lockout: 1m}]", Config{}, func(t *testing.T, b *bubble) {
		send := func() *client { return b.send(get("/v1/authorize/paced" + patient)) }
		b.expect(send(), 200, 0)
		send().Close()
		synctest.Wait()
		b.expect(send(), 429, 0, "Retry-After", "60")
	})
}
