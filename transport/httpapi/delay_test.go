package httpapi

import (
	"bytes"
	"fmt"
	"log/slog"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/tokenring/tokenring/node"
)

// Clients are identified by address, except by the limit per-key.
const vendorLimits = `limits:
- {name: tokens, rate: 1/s, burst: 1, max_wait: 1m, max_pause: 1m}
- {name: requests, rate: 1/2s, burst: 1, max_wait: 6s, colocate_with: tokens}
- {name: images, rate: 1/s, burst: 1, max_wait: 1m, colocate_with: tokens}
- {name: per-key, rate: 1/s, burst: 1, max_wait: 1m, colocate_with: tokens}
- {name: trial, rate: 1/s, burst: 1, max_wait: 1m, max_pause: 1m, shadow: true, colocate_with: tokens}
- {name: daily, quota: 100/day, max_pause: 1m, colocate_with: tokens}
- {name: login, window: 5/10s, max_pause: 1m}
- {name: wide, rate: 1/s, burst: 100, max_pause: 1m, overrides: [{key: vip, unlimited: true}, {key: blocked, burst: 0}]}
- {name: apart, rate: 1/s, burst: 1, max_wait: 1m}`

func (b *bubble) authorize(limits string, headers ...string) *client {
	return b.send(get("/v1/authorize/"+limits+patient, headers...))
}

// pause pauses the key of the requests that name none.
func (b *bubble) pause(limit string, length time.Duration) {
	b.t.Helper()
	b.expect(b.send(get(fmt.Sprintf("/v1/check?limit=%s&pause_ms=%d", limit, length.Milliseconds()))), 200, time.Since(b.begin))
}

func abandon(c *client) {
	c.Close()
	synctest.Wait()
}

func TestGatewaysSleepForColocatedRates(t *testing.T) {
	for _, limits := range []string{"tokens,requests", "requests,tokens;max_wait_ms=3600000/shop"} {
		inBubble(t, vendorLimits, Config{}, func(t *testing.T, b *bubble) {
			var waiting []*client
			for range 4 {
				waiting = append(waiting, b.authorize(limits))
			}
			b.expect(b.authorize(limits), 429, 0, "Retry-After", "8") // beyond the shorter max_wait
			for i, c := range waiting {
				got := b.expect(c, 200, time.Duration(2*i)*time.Second, "Retry-After", "").Header.Get("RateLimit")
				if !strings.Contains(got, `"tokens";r=0;t=1`) || !strings.Contains(got, `"requests";r=0;t=2`) {
					t.Errorf("RateLimit: %s, expected times that count from the response", got)
				}
			}
		})
	}
}

func TestJointSleepersAreBounded(t *testing.T) {
	inBubble(t, vendorLimits, Config{MaxSleepers: 10}, func(t *testing.T, b *bubble) {
		b.expect(b.authorize("tokens,images"), 200, 0)
		sleeper := b.authorize("tokens,images")
		b.expect(b.authorize("tokens,images"), 429, 0, "Retry-After", "2")
		b.expect(b.authorize("images"), 429, 0, "Retry-After", "2") // neither limit has reserved for the denial
		b.expect(sleeper, 200, time.Second)
	})
}

// An error would make the gateway fail open.
func TestSeveralLimitsThatDoNotSleep(t *testing.T) {
	for _, c := range []struct {
		target, logged string
		headers        []string
		owners         node.Holders
	}{
		{target: "tokens,apart" + patient, logged: "are not colocated", owners: self},
		{target: "tokens,apart;max_wait_ms=5000", logged: "are not colocated", owners: self},
		{target: "tokens,daily;max_wait_ms=5000", logged: "has no reservations", owners: self},
		{target: "tokens,per-key;max_wait_ms=5000", logged: "expected one key", headers: []string{"X-Api-Key: a"}, owners: self},
		{target: "tokens,per-key;max_wait_ms=5000", headers: []string{"X-Api-Key: a", "X-Api-Key: b"}, owners: self},
		{target: "tokens,images;max_wait_ms=5000", logged: "Redis mode"},
	} {
		var log bytes.Buffer
		inBubbleWith(t, vendorLimits, c.owners, Config{Logger: slog.New(slog.NewTextHandler(&log, nil))}, func(t *testing.T, b *bubble) {
			b.expect(b.send(get("/v1/authorize/"+c.target, c.headers...)), 200, 0)
			b.expect(b.send(get("/v1/authorize/"+c.target, c.headers...)), 429, 0, "Retry-After", "1")
		})
		if !strings.Contains(log.String(), c.logged) {
			t.Errorf("%s: the log lacks %q: %s", c.target, c.logged, &log)
		}
	}
}

func TestGatewayWithPausedKey(t *testing.T) {
	for _, limits := range []string{"tokens", "images,tokens"} {
		inBubble(t, vendorLimits, Config{}, func(t *testing.T, b *bubble) {
			b.pause("tokens", 30*time.Second)
			b.expect(b.send(get("/v1/authorize/"+limits)), 429, 0, "Retry-After", "30")
			b.expect(b.send(get("/v1/authorize/"+limits+";max_wait_ms=29999")), 429, 0, "Retry-After", "30")
			for i, c := range []*client{b.authorize(limits), b.authorize(limits)} {
				got := b.expect(c, 200, time.Duration(30+i)*time.Second, "X-RateLimit-Reset", "1").Header.Get("RateLimit")
				if !strings.Contains(got, `"tokens";r=0;t=1`) {
					t.Errorf("RateLimit: %s, expected no trace of the pause that has ended", got)
				}
			}
		})
	}
}

func TestAbandonedStartTimeStaysWithItsLimits(t *testing.T) {
	for later, at := range map[string]time.Duration{"tokens,images": time.Second, "tokens": 2 * time.Second, "tokens,trial": 2 * time.Second} {
		inBubble(t, vendorLimits, Config{}, func(t *testing.T, b *bubble) {
			b.expect(b.authorize("tokens,images"), 200, 0)
			abandon(b.authorize("tokens,images"))
			b.expect(b.authorize(later), 200, at)
		})
	}
}

func TestNoAbandonedStartTimeInAPause(t *testing.T) {
	for _, limits := range []string{"tokens", "images,tokens"} {
		inBubble(t, vendorLimits, Config{}, func(t *testing.T, b *bubble) {
			b.expect(b.authorize(limits), 200, 0)
			first, second, earlier := b.authorize(limits), b.authorize(limits), b.authorize(limits)
			abandon(first)
			abandon(second)
			b.pause("tokens", 2500*time.Millisecond)
			later := b.authorize(limits)
			b.expect(earlier, 200, 3*time.Second)
			b.expect(later, 200, 4*time.Second)
			b.expect(b.authorize(limits), 200, 5*time.Second) // no start time was left vacant twice
		})
	}
}

func TestAbandonedStartTimeAfterAPause(t *testing.T) {
	inBubble(t, vendorLimits, Config{}, func(t *testing.T, b *bubble) {
		b.pause("tokens", 30*time.Second)
		b.pause("trial", time.Minute) // in shadow mode, so it delays nothing
		first, second := b.authorize("tokens,trial"), b.authorize("tokens,trial")
		abandon(first)
		b.expect(second, 200, 30*time.Second)
	})
}

// The request has no start time of its own to go back to.
func TestPauseDeniesAStandby(t *testing.T) {
	inBubble(t, vendorLimits, Config{}, func(t *testing.T, b *bubble) {
		send := func() *client { return b.authorize("tokens;max_wait_ms=1000") }
		b.expect(send(), 200, 0)
		abandon(send())
		standby := send()
		b.pause("tokens", 30*time.Second)
		b.expect(standby, 429, time.Second, "Retry-After", "29")
	})
}
