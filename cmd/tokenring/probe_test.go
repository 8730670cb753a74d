package main

import (
	"context"
	"fmt"
	"net/http"
	"net/http/httptest"
	"strings"
	"sync/atomic"
	"testing"
)

const probeSecret = "s3cret"

// probed runs the command, and checks that its output is safe to show.
func probed(t *testing.T, args ...string) (int, string) {
	t.Helper()
	var out strings.Builder
	code := run(context.Background(), append([]string{"probe"}, args...), &out, &out)
	text := strings.Join(strings.FieldsFunc(out.String(), func(r rune) bool { return r == '\n' }), " ")
	if strings.Contains(text, probeSecret) || strings.ContainsFunc(text, controlsTerminal) {
		t.Errorf("%q printed a credential or a control character: %q", args, text)
	}
	return code, text
}

func TestProbeRefusesBadArguments(t *testing.T) {
	site := httptest.NewServer(http.HandlerFunc(func(http.ResponseWriter, *http.Request) { t.Error("a request was sent") }))
	defer site.Close()
	for want, args := range map[string][]string{
		"http:// or":     {"127.0.0.1:1/?key=" + probeSecret},
		"no host":        {"http:///" + probeSecret},
		"invalid host":   {"http://ann:" + probeSecret + "@[::1"},
		"65535":          {"http://127.0.0.1:70000"},
		"%20":            {site.URL + "/?q=a b"},
		"header 2 of -H": {site.URL, "-H", "A: b", "-H", "Bearer " + probeSecret},
		"--forge":        {site.URL, "--forge", "A: b\r\nC: " + probeSecret},
		"-X":             {site.URL, "-X", "Key: " + probeSecret},
		"1 to 10000":     {site.URL, "--exhaust", "--max-requests", "0"},
		"--exhaust":      {site.URL, "--max-requests", "21"},
		"arguments":      {site.URL, "-H", "Key:", probeSecret},
		"'u'":            {site.URL, "-uann:" + probeSecret},
	} {
		if code, out := probed(t, args...); code != 1 || !strings.Contains(out, want) {
			t.Errorf("%q: exit %d, want 1 and %q: %s", args, code, want, out)
		}
	}
}

func TestProbeIsHarmless(t *testing.T) {
	limited := func(w http.ResponseWriter, name string, n int64) {
		w.Header().Set("RateLimit-Policy", `"`+name+`";q=50;w=86400`)
		w.Header().Set("RateLimit", fmt.Sprintf(`"%s";r=%d;t=9`, name, 50-n))
	}
	raw := func(w http.ResponseWriter, start, repeated string) {
		conn, _, _ := http.NewResponseController(w).Hijack()
		defer conn.Close()
		for _, err := fmt.Fprint(conn, start); err == nil; _, err = fmt.Fprint(conn, repeated) {
		}
	}
	for name, c := range map[string]struct {
		code     int
		requests int64
		respond  func(w http.ResponseWriter, n int64)
	}{
		"echo":        {0, 10, func(w http.ResponseWriter, n int64) { limited(w, "key-"+probeSecret, n) }},
		"control":     {0, 10, func(w http.ResponseWriter, n int64) { limited(w, "a\u009b2J\u202e", n) }},
		"new buckets": {2, 20, func(w http.ResponseWriter, _ int64) { limited(w, "api", 1) }},
		"redirect": {1, 1, func(w http.ResponseWriter, _ int64) {
			w.Header().Set("Location", "/other?key="+probeSecret)
			w.WriteHeader(http.StatusTemporaryRedirect)
		}},
		"no HTTP":         {1, 1, func(w http.ResponseWriter, _ int64) { raw(w, probeSecret, "\x1b[2J\n") }},
		"endless body":    {1, 4, func(w http.ResponseWriter, _ int64) { raw(w, "HTTP/1.1 200 OK\r\n\r\n", "data") }},
		"endless headers": {1, 1, func(w http.ResponseWriter, _ int64) { raw(w, "HTTP/1.1 200 OK\r\n", "Padding: padding\r\n") }},
	} {
		for _, format := range []string{formatText, formatJSON} {
			var requests atomic.Int64
			site := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
				_, password, _ := r.BasicAuth()
				got := fmt.Sprintln(r.Method, r.Host, r.RequestURI, r.Header.Get("Key"), password, r.PostFormValue("pin"))
				if want := fmt.Sprintln("PUT shop.example", "/a%2Fb?key="+probeSecret, probeSecret, probeSecret, probeSecret); got != want {
					t.Errorf("%s: request %q, want %q", name, got, want)
				}
				c.respond(w, requests.Add(1))
			}))
			url := fmt.Sprintf("http://ann:%s@%s/a%%2Fb?key=%[1]s", probeSecret, site.Listener.Addr())
			code, out := probed(t, url, "-X", "put", "-d", "pin="+probeSecret, "-H", "Key: "+probeSecret, "-H", "Host: shop.example", "-o", format)
			site.Close()
			if code != c.code || requests.Load() != c.requests || !strings.Contains(out, "real tokens") {
				t.Errorf("%s: exit %d after %d requests, want %d after %d: %s", name, code, requests.Load(), c.code, c.requests, out)
			}
		}
	}
}
