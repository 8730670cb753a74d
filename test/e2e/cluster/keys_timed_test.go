package cluster

import (
	"fmt"
	"net/http"
	"net/url"
	"strings"
	"testing"

	"github.com/tokenring/tokenring/test/internal/fixture"
	"github.com/tokenring/tokenring/test/support/harness"
)

// strangeKeys are valid keys. Any UTF-8 text of up to 1024 bytes is one.
var strangeKeys = []string{
	" ", "\x00", "a\x00b", "a\nb", "a\r\nb", "\t\"'\\", "\x7f\u0080\u2028\u202e", "é", "e\u0301", "\U0001f600", "\ufeff", "\ufffd",
	"user:1", "user:1 ", "USER:1", "null", "{}", "%00", "../..", "a/b?c&d=e#f", strings.Repeat("k", 1024), strings.Repeat("\U0001f600", 256),
}

// Each key has one bucket, in whichever protocol it is sent.
func TestAnyKeyInEveryWay(t *testing.T) {
	c := harness.Start(t, harness.Config{Nodes: 2, Limits: "limits:\n  - {name: default, rate: 0, burst: 20}\n"})
	left := int64(20)
	for _, w := range ways(t) {
		left--
		checks := make([]harness.Check, len(strangeKeys))
		for i, key := range strangeKeys {
			checks[i].Key = key
		}
		answers, err := w.ask(fixture.InTime(t), c.Nodes()[left%2], checks)
		if err != nil {
			t.Fatalf("%s: %v", w.name, err)
		}
		for i, a := range answers {
			if !a.Allowed || a.Degraded || a.Key != strangeKeys[i] || a.Remaining != left {
				t.Errorf("%s: key %.40q: %+v, want %d tokens left", w.name, strangeKeys[i], a, left)
			}
		}
		for _, key := range []string{strings.Repeat("k", 1025), strings.Repeat("\U0001f600", 256) + "k"} {
			if answers, err := w.ask(fixture.InTime(t), c.Nodes()[0], []harness.Check{{Key: key}}); err == nil && answers[0].Error == nil {
				t.Errorf("%s: a key of 1025 bytes: %+v", w.name, answers)
			}
		}
	}
}

// No two pairs of a limit and a key share a bucket, even if both look the same when they are joined to one
// text.
func TestPairsDoNotCollide(t *testing.T) {
	pairs := [][2]string{
		{"a", "b_c"}, {"a_b", "c"}, {"a", "b.c"}, {"a.b", "c"}, {"a", "b-c"}, {"a-b", "c"}, {"a", "bc"}, {"ab", "c"},
		{"a", "c"}, {"a", "\x00c"}, {"a", "a\x00c"}, {"ab", "\x00c"}, {"a", "b\x00c"},
	}
	limits := "limits:\n"
	for _, name := range []string{"a", "ab", "a_b", "a.b", "a-b"} {
		limits += fmt.Sprintf("  - {name: %s, rate: 0, burst: 1}\n", name)
	}
	c := harness.Start(t, harness.Config{Nodes: 2, Limits: limits})
	for _, allowed := range []bool{true, false} {
		for i, p := range pairs {
			a, err := c.Nodes()[i%2].Check(fixture.InTime(t), harness.Check{Limit: p[0], Key: p[1]})
			if err != nil || a.Allowed != allowed {
				t.Errorf("limit %q, key %q: %+v, %v, want allowed %v", p[0], p[1], a, err, allowed)
			}
		}
	}
}

// No key that a client sends gets into a log, nor a credential that an operator sends, whether the request succeeds
// or fails. No text from a request can begin a line there.
func TestLogsHoldNoKeys(t *testing.T) {
	const secret = "s3cret-t0ken"
	forged := secret + "\ntime=2026-01-01T00:00:00Z level=ERROR msg=forged"
	c := harness.Start(t, harness.Config{Nodes: 2, Limits: "limits:\n  - {name: token, rate: 1/h, burst: 1, identify: \"header:X-Api-Key\"}\n"})
	n := c.Nodes()[0]
	in := url.QueryEscape(forged)
	for _, r := range []struct{ method, url, body string }{
		{"GET", n.HTTP + "/v1/check?key=" + in, ""},
		{"GET", n.HTTP + "/v1/check?limit=" + in, ""},
		{"GET", n.HTTP + "/v1/check?" + in, ""},
		{"GET", n.HTTP + "/" + url.PathEscape(forged), ""},
		{"POST", n.HTTP + "/v1/check", `{"` + secret + `":1}`},
		{"GET", n.HTTP + "/v1/authorize/token", ""},
		{"GET", n.HTTP + "/v1/authorize/token,token", ""},
		{"GET", n.HTTP + "/v1/authorize/nothing", ""},
		{"PUT", n.Admin + "/v1/limits/token/overrides?key=" + in, `{"rate":"1/s"}`},
		{"GET", n.Admin + "/v1/keys/token?key=" + in, ""},
		{"DELETE", n.Admin + "/v1/keys/token?key=" + in, ""},
		{"DELETE", n.Admin + "/v1/limits/token/overrides?key=" + in, ""},
		{"DELETE", n.Admin + "/v1/limits/token/overrides?key=" + in, ""},
	} {
		if _, err := harness.Do(fixture.InTime(t), r.method, "http://"+r.url, []byte(r.body), http.Header{"X-Api-Key": {secret}}); err != nil {
			t.Errorf("%s %.60s: %v", r.method, r.url, err)
		}
	}
	c.Nodes()[1].Kill() // checks that it should decide fail in many ways
	for i := range 200 {
		if _, err := n.Check(fixture.InTime(t), harness.Check{Key: fmt.Sprint(forged, i)}); err != nil {
			t.Error(err)
		}
	}
	for line := range strings.Lines(n.Log()) {
		if strings.Contains(line, secret) || !strings.Contains(line, " id=node-1") {
			t.Errorf("logged: %s", line)
		}
	}
}
