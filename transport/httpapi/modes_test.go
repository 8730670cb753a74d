package httpapi

import (
	"strings"
	"testing"
	"time"
)

func TestLoginFlow(t *testing.T) {
	const file = "limits: [{name: login, window: 2/1m, lockout: 5m}]"
	for _, c := range []struct{ dry, real string }{
		{get("/v1/check?limit=login&dry_run=true"), get("/v1/check?limit=login&dry_run=false")},
		{post("/v1/check", `{"limit":"login","dry_run":true}`), post("/v1/check", `{"limit":"login","dry_run":null,"max_wait_ms":null}`)},
		{get("/v1/authorize/login;dry_run=true"), get("/v1/authorize/login")},
	} {
		inBubble(t, file, Config{}, func(t *testing.T, b *bubble) {
			const later = 10 * time.Second
			b.expect(b.send(c.dry), 200, 0, "X-RateLimit-Remaining", "2")
			b.expect(b.send(c.real), 200, 0, "RateLimit-Policy", `"login";q=2;w=60`, "RateLimit", `"login";r=1;t=60`, "X-RateLimit-Limit", "2")
			b.expect(b.send(c.real), 200, 0, "X-RateLimit-Remaining", "0", "X-RateLimit-Reset", "60")
			if res := b.expect(b.send(c.dry), 429, 0, "Retry-After", "300"); strings.Contains(res.body, "locked") {
				t.Errorf("a dry run has locked the key: %s", res.body)
			}
			time.Sleep(later)
			b.expect(b.send(c.real), 429, later, "Retry-After", "300", "X-RateLimit-Reset", "300", "RateLimit", `"login";r=0;t=300`)
			time.Sleep(time.Minute)
			b.expect(b.send(c.dry), 429, later+time.Minute, "Retry-After", "240", "X-RateLimit-Remaining", "0")
			res := b.expect(b.send(get("/v1/check?limit=login&cost=0")), 200, later+time.Minute, "RateLimit", `"login";r=0;t=240`)
			if !strings.Contains(res.body, `"locked":true`) {
				t.Errorf("%s, expected locked", res.body)
			}
		})
	}
}

// The first token of a rate is there when the lock ends, which can be long before the bucket is full.
func TestHeadersOfLockedRate(t *testing.T) {
	inBubble(t, "limits: [{name: api, rate: 1/s, burst: 100, lockout: 10s}]", Config{}, func(t *testing.T, b *bubble) {
		b.expect(b.send(get("/v1/check?limit=api&cost=100")), 200, 0)
		b.expect(b.send(get("/v1/check?limit=api")), 429, 0, "Retry-After", "10", "X-RateLimit-Reset", "100")
		b.expect(b.send(get("/v1/check?limit=api&cost=0")), 200, 0, "RateLimit", `"api";r=0;t=10`)
	})
}

func TestModesInBatch(t *testing.T) {
	inBubble(t, pacedLimits, Config{}, func(t *testing.T, b *bubble) {
		entries := []struct{ check, part string }{
			{`{"limit":"paced"}`, `"allowed":true`},
			{`{"limit":"paced","max_wait_ms":5000,"dry_run":true}`, `"wait_ms":1000,`},
			{`{"limit":"paced","max_wait_ms":5000}`, `"wait_ms":1000,`},
			{`{"limit":"paced"}`, `"allowed":false`},
			{`{"window":"1/10s"}`, `"limit":"inline","key":"127.0.0.1","burst":1,"remaining":0,`},
			{`{"window":"1/10s"}`, `"retry_after_ms":10000,`},
			{`{"limit":"login","max_wait_ms":1}`, `has no reservations`},
			{`{"max_wait_ms":"1s"}`, `max_wait_ms: expected a whole number`},
		}
		var checks []string
		for _, e := range entries {
			checks = append(checks, e.check)
		}
		res := b.expect(b.send(post("/v1/checks", `{"checks":[`+strings.Join(checks, ",")+`]}`)), 200, 0)
		results := strings.Split(res.body, "},{")
		for i, e := range entries {
			if len(results) != len(entries) || !strings.Contains(results[i], e.part) {
				t.Fatalf("%s: expected %s in result %d of %s", e.check, e.part, i, res.body)
			}
		}
	})
}
