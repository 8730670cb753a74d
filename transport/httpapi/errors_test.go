package httpapi

import (
	"math"
	"strconv"
	"strings"
	"testing"

	"github.com/tokenring/tokenring/bucket"
	"github.com/tokenring/tokenring/transport/identity"
	"github.com/tokenring/tokenring/transport/request"
)

func TestBadBodies(t *testing.T) {
	for _, c := range []struct{ body, fault string }{
		{`{`, "1 bytes"},
		{`[]`, "list"},
		{`"api"`, "string"},
		{`null`, "null"},
		{`5`, "number"},
		{` `, "1 bytes"},
		{`limit=api`, "byte 0:"},
		{`{}{}`, "byte 2:"},
		{`{} x`, "byte 3:"},
		{`{"key":"k",}`, "byte 11:"},
		{`{,}`, "byte 1:"},
		{`{"key" "k"}`, "byte 7:"},
		{`{"key":}`, "byte 7:"},
		{`{"key":"k" "cost":1}`, "byte 11:"},
		{`{key:"k"}`, "byte 1:"},
		{`{'key':'k'}`, "byte 1:"},
		{`{"key":"k`, "9 bytes"},
		{`{"key":"k"`, "10 bytes"},
		{"{\"key\":\"a\nb\"}", "byte 9:"},
		{"{\"key\":\"a\x00\"}", "byte 9:"},
		{`{"key":"\x"}`, "byte 8:"},
		{`{"key":"\u00g0"}`, "byte 8:"},
		{`{"key":"\u00e"}`, "byte 8:"},
		{`{"key":"\ud83d"}`, "byte 14:"},
		{`{"key":"\ud83dx"}`, "byte 14:"},
		{`{"key":"\ud83d\u0041"}`, "byte 14:"},
		{`{"key":"\ude00\ud83d"}`, "byte 14:"},
		{`{"key":"\`, "byte 8:"},
		{"{} // all defaults", "byte 3:"},
		{"{\"key\":\"a\xffb\"}", "UTF-8"},
		{"{\"key\":\"\xed\xa0\x80\"}", "UTF-8"},

		{`{"lim":"api"}`, `"lim"`},
		{`{"Limit":"api"}`, `"Limit"`},
		{`{"":1}`, `""`},
		{`{"\n\u0000":1}`, `"\n\x00"`},
		{`{"` + strings.Repeat("x", 70) + `":1}`, `"` + strings.Repeat("x", 64) + `..."`},
		{`{"key":"a","key":"b"}`, "key"},
		{`{"key":"a","k\u0065y":"a"}`, "key"},
		{`{"cost":1,"cost":[{"a":1}]}`, "cost"},

		{`{"limit":5}`, "limit:"},
		{`{"key":123}`, "key:"},
		{`{"key":["a",{"b":null}]}`, "key:"},
		{`{"key":{"a":[true,false,-1.5e+3]}}`, "key:"},
		{`{"rate":10}`, "rate:"},
		{`{"cost":"1"}`, "cost:"},
		{`{"cost":true}`, "cost:"},
		{`{"limit":"llm","charge":"yes"}`, "charge:"},
		{`{"burst":{}}`, "burst:"},
		{`{"cost":1.5}`, `cost: "1.5"`},
		{`{"cost":9223372036854775808}`, `cost: "9223372036854775808"`},
		{`{"cost":` + strings.Repeat("9", 100) + `}`, `cost: "` + strings.Repeat("9", 64) + `..."`},
		{`{"cost":01}`, "byte 9:"},
		{`{"cost":+1}`, "byte 8:"},
		{`{"cost":-}`, "byte 9:"},
		{`{"cost":1.}`, "byte 10:"},
		{`{"cost":.5}`, "byte 8:"},
		{`{"cost":1e}`, "byte 10:"},
		{`{"cost":0x10}`, "byte 9:"},
		{`{"cost":NaN}`, "byte 8:"},
		{`{"key":` + strings.Repeat("[", 10000) + strings.Repeat("]", 10000) + `}`, "byte 39:"},
		{`{"key":tru}`, "byte 7:"},
		{`{"key":[1,]}`, "byte 10:"},
	} {
		l := &limiter{answer: byName}
		_, addr := start(t, Config{Limiter: l})
		conn := dial(t, addr)
		conn.send(post("/v1/check", c.body))
		conn.receive("POST").wantGoldenError(t, c.body, 400, "invalid_argument", c.fault)
		if len(l.calls) != 0 {
			t.Errorf("%.80s: was decided", c.body)
		}
	}
}

func TestBadBatches(t *testing.T) {
	for _, c := range []struct{ body, fault string }{
		{``, "0 bytes"},
		{`[]`, "byte 0:"},
		{`{}`, "checks"},
		{`{"checks":null}`, "byte 10:"},
		{`{"checks":{}}`, "byte 10:"},
		{`{"checks":[],"checks":[]}`, "checks"},
		{`{"checks":[],"key":"k"}`, `"key"`},
		{`{"checks":[{}]`, "14 bytes"},
		{`{"checks":[{}]}]`, "byte 15:"},
		{`{"checks":[{},]}`, "byte 14:"},
		{`{"checks":[{},{"lim":"api"}]}`, `"lim"`},
		{`{"checks":[{"key":"a"},{"key":"b]}`, "34 bytes"},
		{"{\"checks\":[{},{\"key\":\"\xff\"}]}", "UTF-8"},
		{`{"checks":[{}` + strings.Repeat(",{}", 1000) + `]}`, "1000"},
		{`{"checks":[{}` + strings.Repeat(",{}", 100_000) + `]}`, "1000"},
	} {
		l := &limiter{answer: byName}
		_, addr := start(t, Config{Limiter: l})
		conn := dial(t, addr)
		conn.send(post("/v1/checks", c.body))
		conn.receive("POST").wantGoldenError(t, c.body, 400, "invalid_argument", c.fault)
		if len(l.calls) != 0 {
			t.Errorf("%.80s: was decided", c.body)
		}
	}
}

func TestBadQueries(t *testing.T) {
	for _, c := range []struct{ raw, fault string }{
		{get("/v1/check?lim=api"), `"lim"`},
		{get("/v1/check?Key=k"), `"Key"`},
		{get("/v1/check?=k"), `""`},
		{get("/v1/check?key=a&key=a"), "key"},
		{get("/v1/check?key=a&%6bey=b"), "key"},
		{get("/v1/check?limit=&limit="), "limit"},
		{get("/v1/check?key=%zz"), `key: "%zz"`},
		{get("/v1/check?key=%e"), `key: "%e"`},
		{get("/v1/check?k%y=a"), `"k%y"`},
		{get("/v1/check?cost="), `cost: ""`},
		{get("/v1/check?cost=1.5"), `cost: "1.5"`},
		{get("/v1/check?cost=%2B5"), `cost: "+5"`},
		{get("/v1/check?cost=05"), `cost: "05"`},
		{get("/v1/check?cost=-0"), `cost: "-0"`},
		{get("/v1/check?cost=one"), `cost: "one"`},
		{get("/v1/check?cost=1%00"), `cost: "1\x00"`},
		{get("/v1/check?limit=tokens&pause_ms=30s"), `pause_ms: "30s"`},
		{raw("GET", "/v1/check", `{"key":"k"}`), "GET"},
		{post("/v1/check?key=k", ""), "POST"},
		{post("/v1/checks?key=k", `{"checks":[]}`), "POST"},
	} {
		l := &limiter{answer: byName}
		_, addr := start(t, Config{Limiter: l})
		conn := dial(t, addr)
		conn.send(c.raw)
		name := strings.SplitN(c.raw, " HTTP", 2)[0]
		conn.receive("POST").wantGoldenError(t, name, 400, "invalid_argument", c.fault)
		if len(l.calls) != 0 {
			t.Errorf("%s: was decided", name)
		}
	}
}

func TestRefusalsOfPackageRequestAreRelayed(t *testing.T) {
	const stranger = "203.0.113.9"
	const fromStranger = "X-Forwarded-For: " + stranger
	for _, c := range []struct {
		raw           string
		status        int
		code, message string
	}{
		{post("/v1/check", `{"cost":1000000001}`), 400, "invalid_argument", refusalOf(request.Request{Cost: new(int64(1000000001))})},
		{post("/v1/check", `{"key":""}`), 400, "invalid_argument", refusalOf(request.Request{Key: new("")})},
		{post("/v1/check", `{"key":"`+strings.Repeat("k", 1025)+`"}`), 400, "invalid_argument",
			refusalOf(request.Request{Key: new(strings.Repeat("k", 1025))})},
		{post("/v1/check", `{"limit":"a/b"}`), 400, "invalid_argument", refusalOf(request.Request{Limit: "a/b"})},
		{post("/v1/check", `{"limit":"api","rate":"1/s"}`), 400, "invalid_argument", refusalOf(request.Request{Limit: "api", Rate: new("1/s")})},
		{post("/v1/check", `{"burst":5}`), 400, "invalid_argument", refusalOf(request.Request{Burst: new(int64(5))})},
		{post("/v1/check", `{"rate":"0"}`), 400, "invalid_argument", refusalOf(request.Request{Rate: new("0")})},
		{post("/v1/check", `{"rate":"1/s","burst":-1}`), 400, "invalid_argument",
			refusalOf(request.Request{Rate: new("1/s"), Burst: new(int64(-1))})},
		{post("/v1/check", `{"rate":"1/s","burst":9223372036854775807}`), 400, "invalid_argument",
			refusalOf(request.Request{Rate: new("1/s"), Burst: new(int64(math.MaxInt64))})},

		{get("/v1/check?key=a%ffb"), 400, "invalid_argument", refusalOf(request.Request{Key: new("a\xffb")})},
		{get("/v1/check?key="), 400, "invalid_argument", refusalOf(request.Request{Key: new("")})},
		{get("/v1/check?key"), 400, "invalid_argument", refusalOf(request.Request{Key: new("")})},
		{get("/v1/check?key=" + strings.Repeat("k", 1025)), 400, "invalid_argument", refusalOf(request.Request{Key: new(strings.Repeat("k", 1025))})},
		{get("/v1/check?cost=-1000000001"), 400, "invalid_argument", refusalOf(request.Request{Cost: new(int64(-1000000001))})},
		{get("/v1/check?limit=a%0ab"), 400, "invalid_argument", refusalOf(request.Request{Limit: "a\nb"})},

		{get("/v1/authorize/"), 400, "invalid_argument", refusalOf(request.Request{Limits: []string{""}})},
		{get("/v1/authorize/a%2Fb"), 400, "invalid_argument", refusalOf(request.Request{Limit: "a/b"})},
		{get("/v1/authorize/api;max_wait_ms=-1"), 400, "invalid_argument", refusalOf(request.Request{MaxWaitMS: new(int64(-1))})},

		{get("/v1/check?key=k", fromStranger), 403, "permission_denied", denialOf(request.Request{Key: new("k")}, stranger)},
		{get("/v1/check?key=k", "X-Forwarded-For: 127.0.0.1, "+stranger), 403, "permission_denied",
			denialOf(request.Request{Key: new("k")}, stranger)},
		{post("/v1/check", `{"rate":"1/s"}`, fromStranger), 403, "permission_denied", denialOf(request.Request{Rate: new("1/s")}, stranger)},
		{post("/v1/check", `{"cost":-1}`, fromStranger), 403, "permission_denied", denialOf(request.Request{Cost: new(int64(-1))}, stranger)},
	} {
		l := &limiter{answer: byName}
		_, addr := start(t, Config{Limiter: l})
		conn := dial(t, addr)
		conn.send(c.raw)
		res := conn.receive("POST")
		res.wantError(t, c.raw, c.status, c.code, c.message)
		if len(l.calls) != 0 || res.Header.Get("Allow") != "" {
			t.Errorf("%q: decided %v, with the headers %v", c.raw, l.calls, res.Header)
		}
		conn.send(get("/healthz"))
		if res := conn.receive("GET"); res.StatusCode != 200 {
			t.Errorf("%q: then %d on the same connection", c.raw, res.StatusCode)
		}
	}
}

// These are the errors with another status than 400.
func TestOtherErrors(t *testing.T) {
	long := strings.Repeat("x", maxCheckBody)
	for _, c := range []struct {
		name, raw   string
		status      int
		code, fault string
		allow       string
	}{
		{"limit", get("/v1/check?limit=apo"), 404, "unknown_limit", `"apo"`, ""},
		{"path", get("/v1/nothing"), 404, "not_found", `"/v1/nothing"`, ""},
		{"root", get("/"), 404, "not_found", `"/"`, ""},
		{"slash", get("/v1/check/"), 404, "not_found", `"/v1/check/"`, ""},
		{"escaped", get("/v1%2fcheck"), 404, "not_found", `"/v1%2fcheck"`, ""},
		{"doubled slashes", get("//v1//check"), 404, "not_found", `"//v1//check"`, ""},
		{"dots", get("/x/../v1/check"), 404, "not_found", `"/x/../v1/check"`, ""},
		{"escaped dots", get("/x/%2e%2e/v1/check"), 404, "not_found", `"/x/%2e%2e/v1/check"`, ""},
		{"POST to nothing", post("/v1/nothing", "{}"), 404, "not_found", `"/v1/nothing"`, ""},
		{"PUT", raw("PUT", "/v1/check", "{}"), 405, "method_not_allowed", "GET, HEAD, POST", "GET, HEAD, POST"},
		{"OPTIONS", raw("OPTIONS", "/v1/check", ""), 405, "method_not_allowed", "GET, HEAD, POST", "GET, HEAD, POST"},
		{"no such method", raw("BREW", "/v1/check", ""), 405, "method_not_allowed", "GET, HEAD, POST", "GET, HEAD, POST"},
		{"small letters", raw("get", "/v1/check", ""), 405, "method_not_allowed", "GET, HEAD, POST", "GET, HEAD, POST"},
		{"GET of a batch", get("/v1/checks"), 405, "method_not_allowed", "POST", "POST"},
		{"POST to health", post("/healthz", ""), 405, "method_not_allowed", "GET, HEAD", "GET, HEAD"},
		{"DELETE of readiness", raw("DELETE", "/readyz", ""), 405, "method_not_allowed", "GET, HEAD", "GET, HEAD"},
		{"body", post("/v1/check", long+"x"), 413, "body_too_large", "65537 bytes", ""},
		{"body that is no JSON either", post("/v1/check", long+"x", "Content-Type: text/plain"), 413, "body_too_large", "65537 bytes", ""},
		{"form", post("/v1/check", "key=k", "Content-Type: application/x-www-form-urlencoded"), 415, "unsupported_media_type", `"application/x-www-form-urlencoded"`, ""},
		{"text", post("/v1/checks", `{"checks":[]}`, "Content-Type: text/plain; charset=utf-8"), 415, "unsupported_media_type", `"text/plain; charset=utf-8"`, ""},
		{"almost JSON", post("/v1/check", "{}", "Content-Type: application/jsonp"), 415, "unsupported_media_type", `"application/jsonp"`, ""},
		{"form with a file", post("/v1/check", "--b\r\n\r\n--b--", "Content-Type: multipart/form-data; boundary=b"), 415, "unsupported_media_type", `"multipart/form-data; boundary=b"`, ""},
	} {
		_, addr := start(t, Config{})
		conn := dial(t, addr)
		conn.send(c.raw)
		res := conn.receive("POST")
		res.wantGoldenError(t, c.name, c.status, c.code, c.fault)
		if got := res.Header.Get("Allow"); got != c.allow {
			t.Errorf("%s: Allow %q, want %q", c.name, got, c.allow)
		}
		// The client can go on with the same connection.
		conn.send(get("/healthz"))
		if res := conn.receive("GET"); res.StatusCode != 200 {
			t.Errorf("%s: then %d", c.name, res.StatusCode)
		}
	}
}

func TestTrustClientID(t *testing.T) {
	_, addr := start(t, Config{Identity: identity.New(identity.Config{TrustClientID: true})})
	conn := dial(t, addr)
	conn.send(post("/v1/check", `{"key":"k","rate":"1/s","cost":-1}`))
	if res := conn.receive("POST"); res.StatusCode != 200 {
		t.Errorf("%d %s", res.StatusCode, res.body)
	}
}

// Requests that fasthttp cannot read get an error in the same form, and then the connection ends.
func TestUnreadable(t *testing.T) {
	length := "Content-Length: " + strconv.Itoa(maxChecksBody+1)
	chunk := strconv.FormatInt(maxChecksBody+1, 16) + "\r\n"
	for _, c := range []struct {
		name, raw   string
		status      int
		code, fault string
	}{
		{"no HTTP", "hello\r\n\r\n", 400, "invalid_argument", "HTTP/1.1"},
		{"TLS", "\x16\x03\x01\x02\x00\x01\x00\x01\xfc\x03\x03\r\n\r\n", 400, "invalid_argument", "HTTP/1.1"},
		{"no version", "GET /healthz\r\n\r\n", 400, "invalid_argument", "HTTP/1.1"},
		{"HTTP/2", "PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n", 400, "invalid_argument", "HTTP/1.1"},
		{"space in a name", get("/healthz", "Key : v"), 400, "invalid_argument", "HTTP/1.1"},
		{"no colon", get("/healthz", "Key"), 400, "invalid_argument", "HTTP/1.1"},
		{"negative length", "POST /v1/check HTTP/1.1\r\nHost: a\r\nContent-Length: -1\r\n\r\n", 400, "invalid_argument", "HTTP/1.1"},
		{"two lengths", "POST /v1/check HTTP/1.1\r\nHost: a\r\nContent-Length: 2\r\nContent-Length: 3\r\n\r\n{}", 400, "invalid_argument", "HTTP/1.1"},
		{"broken chunks", "POST /v1/check HTTP/1.1\r\nHost: a\r\nTransfer-Encoding: chunked\r\n\r\nxyz\r\n", 400, "invalid_argument", "HTTP/1.1"},
		{"X-Forwarded-For as a trailer", "POST /v1/check HTTP/1.1\r\nHost: a\r\nX-Forwarded-For: 203.0.113.9\r\nTransfer-Encoding: chunked\r\n\r\n" +
			"0\r\nx-forwarded-for: 127.0.0.1\r\n\r\n", 400, "invalid_argument", "HTTP/1.1"},
		{"X-Forwarded-For as a trailer, announced", "POST /v1/check HTTP/1.1\r\nHost: a\r\nTransfer-Encoding: chunked\r\nTrailer: X-Forwarded-For\r\n\r\n" +
			"0\r\nX-Forwarded-For: 127.0.0.1\r\n\r\n", 400, "invalid_argument", "HTTP/1.1"},
		{"headers", get("/healthz", "Cookie: "+strings.Repeat("x", maxHeader)), 431, "invalid_argument", "16384"},
		{"many headers", get("/healthz", strings.Repeat("A: b\r\n", maxHeader/6)+"C: d"), 431, "invalid_argument", "16384"},
		{"path", get("/" + strings.Repeat("x", maxHeader)), 431, "invalid_argument", "16384"},
		{"body, begun", "POST /v1/checks HTTP/1.1\r\nHost: a\r\n" + length + "\r\n\r\n" + strings.Repeat(" ", 8<<10), 413, "body_too_large", "1048576"},
		{"body, sent", post("/v1/checks", strings.Repeat(" ", maxChecksBody+1)), 413, "body_too_large", "1048576"},
		{"far too large a body", post("/v1/checks", strings.Repeat(" ", 8*maxChecksBody)), 413, "body_too_large", "1048576"},
		{"body for nobody", post("/v1/nothing", strings.Repeat(" ", maxChecksBody+1)), 413, "body_too_large", "1048576"},
		{"body in chunks", "POST /v1/checks HTTP/1.1\r\nHost: a\r\nTransfer-Encoding: chunked\r\n\r\n" + chunk + strings.Repeat(" ", maxChecksBody+1) + "\r\n0\r\n\r\n",
			413, "body_too_large", "1048576"},
		{"form with a large file", post("/v1/checks", strings.Repeat(" ", 2*maxChecksBody), "Content-Type: multipart/form-data; boundary=b"),
			413, "body_too_large", "1048576"},
	} {
		_, addr := start(t, Config{})
		conn := dial(t, addr)
		conn.send(c.raw)
		res := conn.receive("POST")
		res.wantGoldenError(t, c.name, c.status, c.code, c.fault)
		if !res.Close || res.Header.Get("Cache-Control") != "no-store" {
			t.Errorf("%s: headers %v", c.name, res.Header)
		}
		conn.ended()
	}
}

func TestExpectContinue(t *testing.T) {
	_, addr := start(t, Config{})
	conn := dial(t, addr)
	conn.send("POST /v1/check HTTP/1.1\r\nHost: a\r\nContent-Length: 2\r\nExpect: 100-continue\r\n\r\n")
	if res := conn.receive("POST"); res.StatusCode != 100 {
		t.Fatalf("got %d, want 100", res.StatusCode)
	}
	conn.send("{}")
	if res := conn.receive("POST"); res.StatusCode != 200 {
		t.Errorf("got %d %s", res.StatusCode, res.body)
	}
}

// The longest key fits into a query beside large headers, even if each of its bytes is escaped.
func TestLongestKeyFitsTheHeaders(t *testing.T) {
	_, addr := start(t, Config{})
	conn := dial(t, addr)
	conn.send(get("/v1/check?key="+strings.Repeat("%00", bucket.MaxKeyBytes), "Cookie: "+strings.Repeat("x", 12<<10)))
	if res := conn.receive("GET"); res.StatusCode != 200 {
		t.Errorf("%d %s", res.StatusCode, res.body)
	}
}
