package httpapi

import (
	"testing"
	"time"
)

func TestAuthorizeParameters(t *testing.T) {
	const uri = "X-Forwarded-Uri: "
	for _, c := range []struct {
		target, header string
		wait           time.Duration
		dry            bool
	}{
		{"api?max_wait_ms=2000", uri + "/shop?page=2", 2 * time.Second, false},
		{"api;max_wait_ms=2000;dry_run=true", "", 2 * time.Second, true},
		{"api;dry_run=true?max_wait_ms=2000", "", 2 * time.Second, true},
		{"api,other;dry_run=true/shop", "", 0, true},
		{"api%2Cother%3Bdry_run%3Dtrue", "", 0, true},
		{"quota;max_wait_ms=2000", "", 0, false},

		// What a gateway's client can add.
		{"api?dry_run=true&cost=0", "", 0, false},
		{"api/;dry_run=true;max_wait_ms=x?dry_run=true&max_wait_ms=2000", "", 0, false},
		{"api/../api;dry_run=true", "", 0, false},
		{"api/%3Bdry_run=true", "", 0, false},
		{"api?;dry_run=true", "", 0, false},
		{"api;max_wait_ms=0?max_wait_ms=2000", "", 0, false},
		{"api?max_wait_ms=2000", uri + "/shop?max_wait_ms=2000", 0, false},
		{"api?max%5Fwait_ms=2000#%zz", uri + "/shop?max%5Fwait_ms=2000#%zz", 0, false},
		{"api?max_wait_ms=soon", "", 0, false},
		{"api?max_wait_ms=-1", "", 0, false},
		{"api?max_wait_ms=1e99", "", 0, false},
		{"api,other?max_wait_ms=2000", "", 0, false},
		{"quota?max_wait_ms=2000", "", 0, false},
	} {
		l := &limiter{answer: byName}
		_, addr := start(t, Config{Limiter: l, Reserves: func(limit string) bool { return limit == "api" }})
		conn, headers := dial(t, addr), []string{}
		if c.header != "" {
			headers = append(headers, c.header)
		}
		conn.send(get("/v1/authorize/"+c.target, headers...))
		if res := conn.receive("GET"); res.StatusCode != 200 || len(l.calls) != 1 {
			t.Errorf("%s: %d %s after %d calls, expected 200 after one", c.target, res.StatusCode, res.body, len(l.calls))
		}
		for _, got := range l.checks() {
			if got.MaxWait != c.wait || got.Cost+got.DryCost != 1 || (got.DryCost == 1) != c.dry {
				t.Errorf("%s: %+v, expected a wait of %v and dry run %t", c.target, got, c.wait, c.dry)
			}
		}
	}
}

func TestBadPathParameters(t *testing.T) {
	_, addr := start(t, Config{})
	conn := dial(t, addr)
	for target, fault := range map[string]string{
		"api;cost=0":                     `"cost"`,
		"api;":                           `""`,
		"api;dry_run=false;dry_run=true": `"dry_run"`,
		"api;max_wait_ms=2s":             `max_wait_ms: "2s"`,
		"api;pause_ms=1000":              `"pause_ms"`,
	} {
		conn.send(get("/v1/authorize/" + target))
		conn.receive("GET").wantGoldenError(t, target, 400, "invalid_argument", fault)
	}
}
