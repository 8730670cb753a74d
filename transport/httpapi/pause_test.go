package httpapi

import (
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/tokenring/tokenring/transport/request"
)

// expectBody is bubble.expect for a request that is not delayed, and whose response has to contain a text.
func (b *bubble) expectBody(raw string, status int, part string, headers ...string) {
	b.t.Helper()
	if res := b.expect(b.send(raw), status, time.Since(b.begin), headers...); !strings.Contains(res.body, part) {
		b.t.Errorf("%q: %s, expected %s", raw, res.body, part)
	}
}

func TestPause(t *testing.T) {
	for _, limit := range []string{"wide", "daily", "login"} {
		check, more := "/v1/check?limit="+limit, fmt.Sprintf("%q;r=0;t=30", limit)
		body := fmt.Sprintf(`{"limit":%q,"pause_ms":30000}`, limit)
		for pause, header := range map[string]string{
			get(check + "&pause_ms=30000"): more, post("/v1/check", body): more, post("/v1/checks", `{"checks":[`+body+`]}`): "",
		} {
			inBubble(t, vendorLimits, Config{}, func(t *testing.T, b *bubble) {
				b.expectBody(pause, 200, `"paused_for_ms":30000,`, "Retry-After", "", "RateLimit", header)
				b.expectBody(get(check), 429, `"degraded":false,"paused_for_ms":30000,`, "Retry-After", "30", "RateLimit", more)
				time.Sleep(29 * time.Second)
				b.expectBody(get(check+"&pause_ms=0"), 200, `"paused_for_ms":1000,`)
				b.expectBody(get(check), 429, `"retry_after_ms":1000,`, "Retry-After", "1", "X-RateLimit-Remaining", "0")
				time.Sleep(time.Second)
				b.expectBody(get(check), 200, `"allowed":true`)
			})
		}
	}
}

func TestPausedQuotaThatIsExhausted(t *testing.T) {
	inBubble(t, vendorLimits, Config{}, func(t *testing.T, b *bubble) {
		b.expectBody(get("/v1/check?limit=daily&cost=100"), 200, `"used":100`)
		b.expectBody(get("/v1/check?limit=daily&pause_ms=30000"), 200, `"paused_for_ms":30000`, "RateLimit", `"daily";r=0;t=86400`)
		b.expectBody(get("/v1/check?limit=daily"), 429, `"paused_for_ms":30000`, "Retry-After", "86400")
	})
}

func TestPauseFields(t *testing.T) {
	for _, c := range []struct {
		raw    string
		status int
		part   string
		paused bool // the limit tokens, afterwards
	}{
		{get("/v1/check?limit=tokens&pause_ms=9223372036854775807"), 200, `"paused_for_ms":60000,`, true},
		{get("/v1/check?limits=requests,tokens&pause_ms=1000"), 200, `"paused_for_ms":1000,`, true},
		{get("/v1/check?limits=apart,tokens&pause_ms=1000"), 200, `"paused_for_ms":1000,`, true},
		{get("/v1/check?limit=tokens&pause_ms=1000", "Prefer: details"), 200, `"repeatable":true`, true},
		{get("/v1/check?limit=daily&pause_ms=1000", "Prefer: details"), 200, `"repeatable":false`, false}, // it describes takes
		{get("/v1/check?limit=tokens&pause_ms=0"), 200, `"degraded":false,"node"`, false},
		{get("/v1/check?limit=wide&key=vip&pause_ms=1000"), 200, `"degraded":false,"node"`, false},
		{get("/v1/check?limit=wide&key=blocked&pause_ms=1000"), 200, `"degraded":false,"node"`, false},
		{get("/v1/check?limit=apart&pause_ms=0"), 200, `"remaining":1,`, false},
		{post("/v1/check", `{"limit":"apart","pause_ms":null}`), 200, `"remaining":0,`, false},
		{post("/v1/checks", `{"checks":[{"limit":"apart","pause_ms":1},{"limit":"apart"}]}`), 200, `max_pause: 10m"}},{"allowed":true`, false},

		{get("/v1/check?limits=requests,images&pause_ms=1000"), 400, "cannot be paused", false},
		{get("/v1/check?limits=tokens,nobody&pause_ms=1000"), 404, "nobody", false},
		{get("/v1/check?limit=tokens&pause_ms=30s"), 400, `pause_ms: \"30s\"`, false},
		{get("/v1/check?limit=tokens&pause_ms=1&pause_ms=2"), 400, "given twice", false},
		{get("/v1/check?limit=tokens&pause_ms=1000&cost=1"), 400, refusalOf(request.Request{PauseMS: new(int64(1000)), Cost: new(int64(1))}), false},
		{post("/v1/check", `{"limit":"tokens","pause_ms":"1000"}`), 400, "pause_ms: expected a whole number", false},
		{post("/v1/check", `{"limit":"tokens","pause_ms":-1}`), 400, refusalOf(request.Request{PauseMS: new(int64(-1))}), false},
	} {
		inBubble(t, vendorLimits, Config{}, func(t *testing.T, b *bubble) {
			b.expectBody(c.raw, c.status, c.part)
			if res := b.send(get("/v1/check?limit=tokens")).receive("GET"); (res.StatusCode == 429) != c.paused {
				t.Errorf("%q: then %s, expected paused %t", c.raw, res.body, c.paused)
			}
		})
	}
}

// A client would retry after a 429, or report it as the vendor's.
func TestDegradedPauseIsNoDenial(t *testing.T) {
	const file = "limits: [{name: closed, rate: 1/s, max_pause: 1m, on_failure: deny}]"
	inBubbleWith(t, file, oneOwner(0), Config{}, func(t *testing.T, b *bubble) {
		for _, c := range []struct {
			query  string
			status int
		}{{"&pause_ms=30000", 200}, {"", 429}} {
			res := b.send(get("/v1/check?limit=closed" + c.query)).receive("GET")
			if res.StatusCode != c.status || !strings.Contains(res.body, `"degraded":true`) || strings.Contains(res.body, "paused") {
				t.Errorf("%q: %d %s, expected %d, degraded, and no claim of a pause", c.query, res.StatusCode, res.body, c.status)
			}
		}
	})
}

func TestJointWait(t *testing.T) {
	inBubble(t, vendorLimits, Config{}, func(t *testing.T, b *bubble) {
		const body = `{"limits":["tokens","requests"],"costs":[1,1],"max_wait_ms":60000}`
		b.expectBody(post("/v1/check", body), 200, `"degraded":false,"node":"a","results"`)
		b.expectBody(get("/v1/check?limits=tokens,requests&max_wait_ms=60000"), 200, `"wait_ms":2000,"node":"a","results"`)
		b.expectBody(post("/v1/checks", `{"checks":[`+body+`]}`), 200, `"wait_ms":4000,"node":"a","results"`)
		b.expectBody(get("/v1/check?limits=tokens,requests&max_wait_ms=5999"), 429, `"limit":"requests"`, "Retry-After", "6")
		b.expectBody(get("/v1/check?limits=tokens,apart&max_wait_ms=1"), 400, "these are not colocated")
		b.expectBody(post("/v1/check", `{"limits":["tokens","images"],"keys":["a","b"],"max_wait_ms":1}`), 400, "expected one key")
	})
}
