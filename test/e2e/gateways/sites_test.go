//go:build linux

package gateways

import (
	"bufio"
	"cmp"
	"fmt"
	"io"
	"net/http"
	"net/http/httptest"
	"slices"
	"strings"
	"testing"

	"github.com/tokenring/tokenring/test/support/harness"
)

// Each site in this file admits the office or a password to /staff, a session to /account, and nobody to /closed.
// It sets a security header, has its own error page, and bounds the size of uploads.
const (
	office   = "127.0.40.1"
	stranger = "127.0.40.2"
	password = "Basic YW5uOnJpZ2h0" // ann:right

	// Each API key gets one request.
	siteLimits = `limits: [{name: default, rate: 0, burst: 1, identify: "header:X-Api-Key"}]`
)

const nginxStaff = `satisfy any; allow ` + office + `; deny all; auth_basic staff; auth_basic_user_file DIR/passwords;`

// nginxSettings are valid in the http block and in a server.
const nginxSettings = `
add_header X-Frame-Options DENY always;
error_page 403 502 /sorry;
proxy_cache pages; proxy_cache_valid any 1h; proxy_no_cache $upstream_http_x_client;
`

const nginxCache = `proxy_cache_path DIR/cache keys_zone=pages:64k;`

const nginxPages = `
location = /sorry { return 200 sorry; }
location = /sign-on { internal; proxy_pass http://APPLICATION; }
`

const nginxUpgrade = `proxy_http_version 1.1; proxy_set_header Upgrade $http_upgrade; proxy_set_header Connection $http_connection;`

const caddySite = `
	header X-Frame-Options DENY
	request_body {
		max_size 3MB
	}
	@outside {
		path /staff
		not remote_ip ` + office + `
	}
	basicauth @outside {
		ann $2b$04$os85FkJE4xukq6/pYgIggO3N2cU54I6/1KFhHs1zpSB9lgAIoTpLi
	}
	forward_auth /account APPLICATION {
		uri /sign-on
	}
	respond /closed sorry 403
	handle_errors {
		respond sorry {err.status_code}
	}
`

const haproxySite = `
    http-after-response set-header X-Frame-Options DENY
    http-error status 403 content-type text/plain string sorry
    http-error status 502 content-type text/plain string sorry
    http-request auth if { path /staff } !{ src ` + office + ` } !{ http_auth(staff) }
    http-request deny deny_status 401 if { path /account } !{ req.cook(session) ann }
    http-request deny if { path /closed }
    http-request deny deny_status 413 if { req.hdr_val(content-length) gt 3000000 }
`

var ownLimitHeaders = map[string]string{
	"X-RateLimit-Limit": "1", "X-RateLimit-Remaining": "0", "X-RateLimit-Reset": "77", "RateLimit": `"own";r=0`, "RateLimit-Policy": `"own";q=1`,
}

// siteApplication is also the sign-on service.
func siteApplication(w http.ResponseWriter, r *http.Request) {
	w.Header().Set("X-Client", cmp.Or(r.Header.Get("X-Forwarded-For"), "unknown"))
	control := http.NewResponseController(w)
	switch r.URL.Path {
	case "/sign-on":
		if r.Header.Get("Cookie") != "session=ann" {
			w.WriteHeader(http.StatusUnauthorized)
		}
	case "/crash":
		panic(http.ErrAbortHandler)
	case "/moved":
		w.Header().Set("Set-Cookie", "a=b; Path=/")
		http.Redirect(w, r, fmt.Sprint("http://", r.Context().Value(http.LocalAddrContextKey), "/new"), http.StatusFound)
	case "/export": // has a limit of its own
		for name, value := range ownLimitHeaders {
			w.Header().Set(name, value)
		}
		w.WriteHeader(http.StatusTooManyRequests)
	case "/download":
		w.Header().Set("X-Accel-Redirect", "/sorry")
	case "/events":
		w.Header().Set("Content-Type", "text/event-stream")
		w.Header().Set("X-Accel-Buffering", "no")
		fmt.Fprintln(w, "hello")
		_ = control.Flush() // the client reports a failure
		<-r.Context().Done()
	case "/socket":
		if r.Header.Get("Upgrade") != "websocket" {
			return
		}
		conn, _, err := control.Hijack()
		if err != nil {
			return
		}
		defer conn.Close()
		fmt.Fprint(conn, "HTTP/1.1 101 Switching Protocols\r\nConnection: Upgrade\r\nUpgrade: websocket\r\n",
			"Sec-WebSocket-Accept: s3pPLMBiTxaQ9kYGzzhZRbK+xOo=\r\n\r\n")
		_, _ = io.Copy(conn, conn)
	default:
		size, _ := io.Copy(io.Discard, r.Body)
		fmt.Fprintln(w, r.Host, r.RequestURI, size)
	}
}

// A visit is a request to a site, and the response that it gets without a limiter.
type visit struct {
	from, method, path string // by default a stranger's GET
	headers            []string
	size               int // of the request's body
	status             int
	line               string // the first of the response's body, if it matters
}

var (
	staffRefusals = []visit{
		{path: "/staff", status: 401},
		{path: "/staff", method: "OPTIONS", status: 401},
		{path: "/staff", headers: []string{"X-Forwarded-For", office, "X-Real-Ip", office}, status: 401},
	}
	accessVisits = append([]visit{
		{path: "/staff", from: office, status: 200},
		{path: "/staff", headers: []string{"Authorization", password}, status: 200},
		{path: "/account", status: 401},
		{path: "/account", headers: []string{"Cookie", "session=ann"}, status: 200},
	}, staffRefusals...)
	trafficVisits = []visit{
		{path: "/a%2Fb?c=d", status: 200, line: "shop /a%2Fb?c=d 0"},
		{path: "/closed", status: 403, line: "sorry"},
		{path: "/crash", status: 502, line: "sorry"},
		{path: "/upload", method: "PUT", size: 2_000_000, status: 200, line: "shop /upload 2000000"},
		{path: "/events", status: 200, line: "hello"},
		{path: "/socket", status: 101, line: "hello", headers: []string{
			"Connection", "Upgrade", "Upgrade", "websocket", "Sec-WebSocket-Key", "dGhlIHNhbXBsZSBub25jZQ==", "Sec-WebSocket-Version", "13",
		}},
	}
	allVisits = slices.Concat(accessVisits, trafficVisits)
)

// send returns the response with the first line of its body, since a stream has no end.
func (v visit) send(t *testing.T, g *gateway, key string) harness.Reply {
	t.Helper()
	headers := []string{"X-Api-Key: " + key, fmt.Sprint("Content-Length: ", v.size)}
	for pair := range slices.Chunk(v.headers, 2) {
		headers = append(headers, pair[0]+": "+pair[1])
	}
	conn := g.dialFrom(t, cmp.Or(v.from, stranger))
	defer conn.Close()
	go fmt.Fprint(conn, rawRequest(cmp.Or(v.method, "GET")+" "+v.path, headers...), strings.Repeat("x", v.size))
	in := bufio.NewReader(conn)
	res, err := http.ReadResponse(in, nil)
	if err != nil {
		t.Fatalf("%+v: %v", v, err)
	}
	if res.StatusCode == http.StatusSwitchingProtocols {
		fmt.Fprintln(conn, "hello")
	} else {
		in = bufio.NewReader(res.Body)
	}
	line, _ := in.ReadString('\n') // a body need not end with a newline
	return harness.Reply{Status: res.StatusCode, Header: res.Header, Body: []byte(strings.TrimSpace(line))}
}

// expect makes the visit twice. If the site admits it and a limit applies, the second one has to be denied.
func (v visit) expect(t *testing.T, g *gateway, key string, limited bool) {
	t.Helper()
	first, second := v.send(t, g, key), v.send(t, g, key)
	if first.Status != v.status || v.line != "" && string(first.Body) != v.line {
		t.Errorf("%+v got %d %q", v, first.Status, first.Body)
	}
	if seen := first.Header.Get("X-Client"); first.Status == http.StatusOK && seen != "" && seen != cmp.Or(v.from, stranger) {
		t.Errorf("%+v reached the application from %s", v, seen)
	}
	denied := second.Status == http.StatusTooManyRequests && isDecided(second)
	mustDeny := limited && v.status < http.StatusBadRequest
	if !denied && (mustDeny || second.Status != v.status) {
		t.Errorf("%+v got %d %v the second time", v, second.Status, second.Header)
	}
	for _, got := range []harness.Reply{first, second} {
		if values := got.Header.Values("X-Frame-Options"); got.Status != http.StatusSwitchingProtocols && len(values) != 1 {
			t.Errorf("%+v got %d with X-Frame-Options %q", v, got.Status, values)
		}
	}
}

// A site is a gateway with rules of its own. In the texts of both, DIR, APPLICATION and LIMITER are placeholders.
type site struct {
	server
	changes map[string]string
	visits  []visit
}

func (s site) open(t *testing.T, node, limit string) *gateway {
	t.Helper()
	app := httptest.NewServer(http.HandlerFunc(siteApplication))
	t.Cleanup(app.Close)
	dir := readableDir(t)
	writeFile(t, dir, "passwords", "ann:{PLAIN}right\n")
	fill := strings.NewReplacer("DIR", dir, "APPLICATION", app.Listener.Addr().String(), "LIMITER", harness.FreeAddr(t)).Replace
	changes := map[string]string{"127.0.0.1:3000": fill("APPLICATION")}
	for from, to := range s.changes {
		changes[from] = fill(to)
	}
	s.local = fill(s.local)
	return s.start(t, []string{node, node, node}, s.patient, s.limit(limit), changes)
}

// nginxProxy returns a site that calls nginx-proxy.conf, with directives for its http block and its server.
func nginxProxy(inHTTP, inServer string) site {
	const limited = "proxy_pass http://LIMITER;"
	s := servers[0]
	s.files, s.listen = []string{"nginx.conf", "nginx-proxy.conf"}, "include nginx-site.conf;"
	s.local = nginxCache + inHTTP + `include nginx-proxy.conf;
server {
    listen 127.0.0.1:%s;
    proxy_set_header Host $host;
    proxy_set_header X-Forwarded-For $remote_addr;` + inServer + nginxUpgrade + nginxPages + `
    location / { allow all; auth_basic off; auth_request off; client_max_body_size 3m; ` + limited + ` }
    location /staff { auth_request off; ` + limited + ` }
    location /account { satisfy all; allow all; auth_basic off; ` + limited + ` }
    location /closed { satisfy all; deny all; ` + limited + ` }
}`
	own := []visit{{path: "/download", status: 200, line: "sorry"}, {path: "/upload", method: "PUT", size: 4_000_000, status: 413}}
	return site{s, map[string]string{"127.0.0.1:8077": "LIMITER"}, slices.Concat(allVisits, own)}
}

// nginxPasted returns nginx-site.conf with further directives for its http block, its server and its location.
func nginxPasted(inHTTP, inServer, inLocation string, visits []visit) site {
	return site{servers[0], map[string]string{
		"access_log off;":     "access_log off;" + nginxCache + nginxSettings + inHTTP,
		"\n    location / ":   "\n" + nginxPages + inServer + "location / ",
		" # your application": inLocation,
	}, visits}
}

func sites() map[string]site {
	const nginxRules = nginxStaff + nginxSettings + "auth_request /sign-on;"
	const nginxHeaders = "add_header X-Frame-Options DENY always; add_header X-RateLimit-Limit $ratelimit_limit always;"
	const nginxRate = "limit_req_zone all zone=all:32k rate=1r/m; limit_req zone=all;"
	const caddyLine = "\timport application\n}"
	haproxy := func(before, rules string) site {
		return site{servers[2], map[string]string{
			"\ndefaults\n": "\nuserlist staff\n    user ann insecure-password right\ndefaults\n", before: rules + before,
		}, allVisits}
	}
	files := nginxProxy(nginxRules, "proxy_cache off;")
	files.changes["proxy_pass http://127.0.0.1:3000;"], files.visits = "root DIR; try_files /passwords =404;", accessVisits
	rewritten := nginxPasted("", "", "location /staff {"+nginxStaff+"empty_gif; }", []visit{{path: "/team", status: 401}})
	rewritten.changes["satisfy all;"] = "rewrite ^/team$ /staff last; satisfy all;"
	return map[string]site{
		"nginx-proxy, files":           files,
		"nginx-proxy, rules in http":   nginxProxy(nginxRules+nginxRate, "limit_req zone=all burst=100 nodelay;"),
		"nginx-proxy, rules in server": nginxProxy("", nginxRules),
		"nginx-site": nginxPasted("", `rewrite ^/(to\w+)$ /$1/ permanent;`,
			nginxUpgrade+"client_max_body_size 3m; location /closed { deny all; }", trafficVisits),
		"nginx-site, satisfy in http":     nginxPasted(nginxStaff, "", "", []visit{{path: "/", status: 403}, {path: "/", method: "OPTIONS", status: 403}}),
		"nginx-site, satisfy in server":   nginxPasted("", nginxStaff, "", []visit{{path: "/", status: 403}}),
		"nginx-site, rewrite to a nested": rewritten,
		"nginx-site, satisfy in a nested": nginxPasted("", "", "location /staff {"+nginxStaff+"empty_gif; }", staffRefusals),
		"nginx-site, nested with a password": nginxPasted("", "auth_basic staff; auth_basic_user_file DIR/passwords;",
			"location /staff { satisfy all; set $tokenring_on $server_port; empty_gif; }", slices.Concat(staffRefusals, accessVisits[1:2])),
		"nginx-site, headers in server":   nginxPasted("", nginxHeaders, "", trafficVisits[:1]),
		"nginx-site, headers in location": nginxPasted("", "", nginxHeaders, trafficVisits[:1]),
		"nginx-site, limit_except": nginxPasted("", "", "limit_except GET { auth_basic staff; auth_basic_user_file DIR/passwords; }",
			[]visit{{path: "/", status: 200}, {path: "/", method: "PUT", status: 401}}),
		"caddy": {servers[1], map[string]string{caddyLine: caddySite + caddyLine}, allVisits},
		"caddy, handle blocks": {servers[1], map[string]string{caddyLine: caddySite +
			"handle /staff {\nimport tokenring\nimport application\n}\nroute /account {\nimport tokenring\n}\n" + caddyLine}, allVisits},
		"haproxy, http-response": {servers[2], map[string]string{"    default_backend": "    http-response set-header X-Frame-Options DENY\n    default_backend"}, trafficVisits[3:]},
		"haproxy, rules first":   haproxy("    # Behind another proxy", haproxySite),
		"haproxy, rules last":    haproxy("    default_backend", "    http-request allow if { src "+office+" }"+haproxySite),
	}
}

func TestSitesKeepTheirRules(t *testing.T) {
	node := harness.Start(t, harness.Config{Nodes: 1, Limits: siteLimits, Flags: trustGateways}).Nodes()[0].HTTP
	for name, s := range sites() {
		for _, state := range []struct{ name, node, limit string }{
			{"limited", node, "default"}, {"undefined limit", node, "undefined"}, {"no node", harness.FreeAddr(t), "default"},
		} {
			t.Run(name+"/"+state.name, func(t *testing.T) {
				g := s.open(t, state.node, state.limit)
				for i, v := range s.visits {
					v.expect(t, g, fmt.Sprint(t.Name(), i), state.name == "limited")
				}
			})
		}
	}
}
