//go:build linux && current

package libraries

import (
	"bufio"
	"fmt"
	"net"
	"net/http"
	"strings"
	"testing"
	"time"

	"github.com/tokenring/tokenring/test/internal/fixture"
	"github.com/tokenring/tokenring/test/internal/manual"
	"github.com/tokenring/tokenring/test/support/harness"
	"github.com/tokenring/tokenring/test/support/redistest"
	"github.com/tokenring/tokenring/test/support/repo"
	"github.com/tokenring/tokenring/test/support/wait"
)

const (
	page  = "frameworks.md"
	hello = "/api/hello"
)

func withLimit(t *testing.T) project {
	p := newProject(t, "limits: [{name: one, concurrent: 1, hold: 1h}]")
	p.run(manual.Command(t, repo.Path("docs", page), "tokenring limits set"))
	return p
}

// recipe saves the program of a section under the name in its first line, and returns the section's probe.
func (p project) recipe(heading string) (probe string) {
	texts := blocks(p.t, page, heading, 2)
	p.save(strings.Fields(texts[0])[1], texts[0])
	return texts[1]
}

func (p project) wantLimitedWithCORS(probe string) {
	p.t.Helper()
	p.run(probe + "tokenring key reset api 127.0.0.1")
	denial := p.wantExact(hello, http.Header{"Origin": {"https://shop.example"}})
	if denial.Header.Get("Access-Control-Allow-Origin") == "" {
		p.t.Errorf("a page cannot read the 429: %v", denial.Header)
	}
}

func (p project) awaitFreeSlot(key string) {
	p.t.Helper()
	wait.For(p.t, harness.Slow, "the slot", func() bool { return fixture.Peek(p.t, p.node, "one", key).Remaining == 1 })
}

func TestHono(t *testing.T) {
	// A bundle runs without the package.
	const bundle = "esbuild app.mjs --bundle --minify --platform=node --format=%s --outfile=%s && rm -r node_modules && node %[2]s"
	for name, command := range map[string]string{
		"source": "node app.mjs", "ESM bundle": fmt.Sprintf(bundle, "esm", "out.mjs"), "CommonJS bundle": fmt.Sprintf(bundle, "cjs", "out.cjs"),
	} {
		t.Run(name, func(t *testing.T) {
			p := withLimit(t)
			probe := p.recipe("Hono")
			p.serve(command)
			p.wantLimitedWithCORS(probe)
		})
	}
}

func TestFastify(t *testing.T) {
	p := withLimit(t)
	probe := p.recipe("Fastify")
	p.serve("node app.mjs")
	p.wantLimitedWithCORS(probe)
}

func TestNestJS(t *testing.T) {
	p := withLimit(t)
	probe := p.recipe("NestJS")
	p.save("package.json", `{"type": "module"}`)
	p.save("auth.ts", `export class AuthGuard {
  canActivate(context: import("@nestjs/common").ExecutionContext) {
    const req = context.switchToHttp().getRequest();
    req.user = { id: req.get("X-User") };
    return true;
  }
}`)
	p.run("tsc --strict --experimentalDecorators --module nodenext --types node --skipLibCheck main.ts")
	p.run("tsc --strict --noEmit --module nodenext --types node --lib esnext node_modules/tokenring/index.d.ts")
	p.serve("node main.js")
	p.wantLimitedWithCORS(probe)
	p.wantExact(hello, http.Header{"X-User": {"ada"}})
}

func TestNextJS(t *testing.T) {
	p := withLimit(t)
	probe := p.recipe("Next.js")
	p.save("app/auth.js", `export const userOf = async (request) => ({ id: request.headers.get("X-User") });`)
	for route, arguments := range map[string]string{
		"proxied": `limit: "api", remoteAddress: () => "127.0.0.1", trustedProxies: ["127.0.0.1"] }, (r) => Response.json(r.tokenring.key)`,
		"keyless": `choose: () => ({ limit: "api" }) }, () => new Response()`,
		"stream":  `choose: () => ({ limit: "one", key: "k" }) }, () => new Response(new ReadableStream({ start: (c) => c.enqueue(new Uint8Array(1)) }))`,
	} {
		// Next.js replaces the global fetch with one that has a cache.
		p.save("app/"+route+"/route.js", `import { Client, withRateLimit } from "tokenring";
export const fetchCache = "force-cache";
export const GET = withRateLimit({ client: new Client({ urls: ["http://127.0.0.1:8080"] }), `+arguments+`);`)
	}
	p.run("next build")
	p.serve("next start -H 127.0.0.1 -p 3000")
	p.run(probe)
	p.wantExact(hello, http.Header{"X-User": {"ada"}})
	p.wantExact("/proxied", http.Header{"X-Forwarded-For": {"192.0.2.1"}})
	if got := p.get("/proxied", http.Header{"X-Forwarded-For": {"192.0.2.1, 192.0.2.2"}}); string(got.Body) != `"192.0.2.2"` {
		t.Errorf("another visitor got %s", got.Body)
	}
	if got := p.get("/keyless", nil); got.Status != 500 {
		t.Errorf("a request without a key got %d", got.Status)
	}
	stream := p.open("GET /stream HTTP/1.1\r\nHost: a\r\n\r\n", 200)
	p.open("GET /stream HTTP/1.1\r\nHost: a\r\n\r\n", 429)
	stream.Close()
	p.awaitFreeSlot("k")
}

// open sends a request, expects a status, and leaves the connection open.
func (p project) open(request string, status int) net.Conn {
	p.t.Helper()
	conn, err := net.Dial("tcp", p.addr)
	must(p.t, err)
	p.t.Cleanup(func() { conn.Close() })
	must(p.t, conn.SetDeadline(time.Now().Add(harness.Slow)))
	fmt.Fprint(conn, request)
	response, err := http.ReadResponse(bufio.NewReader(conn), nil)
	must(p.t, err)
	if response.StatusCode != status {
		p.t.Fatalf("%q got %d, expected %d", request, response.StatusCode, status)
	}
	return conn
}

func TestWebSockets(t *testing.T) {
	const handshake = "GET / HTTP/1.1\r\nHost: a\r\nConnection: Upgrade\r\nUpgrade: websocket\r\n" +
		"Sec-WebSocket-Version: 13\r\nSec-WebSocket-Key: AAAAAAAAAAAAAAAAAAAAAA==\r\n\r\n"
	p := withLimit(t)
	probe := p.recipe("WebSockets in Express")
	p.serve("node app.mjs")
	p.run(probe + "tokenring key reset api 127.0.0.1")
	for range 20 {
		p.open(handshake, 101)
	}
	p.open(handshake, 429)

	p = withLimit(t)
	p.recipe("WebSockets in Express")
	p.serve(`sed -i 's/limit: "api"/limit: "one"/' app.mjs && node app.mjs`)
	socket := p.open(handshake, 101)
	p.open(handshake, 429)
	socket.Close()
	p.awaitFreeSlot("127.0.0.1")
}

func TestCelery(t *testing.T) {
	p := newProject(t, "limits: [{name: api, rate: 4/s, burst: 1}]")
	p.local = strings.NewReplacer("127.0.0.1:8080", p.node.HTTP, "127.0.0.1:6379", redistest.Start(t).Addr())
	p.save("tasks.py", blocks(t, page, "Celery", 1)[0])
	output := p.start("celery -A tasks worker --concurrency 4 --loglevel info")
	p.run(`tokenring limits set api --key closed --burst 0
python3 -c 'import tasks; [tasks.export.delay(account) for account in ["closed"] + ["acme"] * 12]'`)
	wait.For(t, 2*harness.Slow, "all tasks", func() bool {
		return strings.Count(output(), "succeeded in") == 12 && strings.Contains(output(), "never allows closed")
	})
	if allowed := p.node.Metric(`tokenring_checks_total{limit="api",result="allowed"}`); allowed != 12 {
		t.Errorf("12 tasks have run on %v tokens", allowed)
	}
}

// The application checks while it loads, so the servers that fork pass on a client that has connections.
func TestRESTFrameworkInEachServer(t *testing.T) {
	for name, command := range map[string]string{
		"uWSGI":    "uwsgi --master --http-socket 127.0.0.1:3000 --add-header 'Connection: close' --processes 3 --threads 2 --module app:wsgi",
		"gunicorn": "gunicorn --bind 127.0.0.1:3000 --workers 3 --threads 2 --preload app:wsgi",
		"uvicorn":  "uvicorn --port 3000 --workers 2 app:asgi",
	} {
		t.Run(name, func(t *testing.T) {
			p := withLimit(t)
			p.save("app.py", restApplication)
			p.serve(command)
			p.run("tokenring probe -H 'X-User: probe' http://127.0.0.1:3000/method")
			p.wantExact("/method", http.Header{"X-User": {"ada"}})
			p.wantExact("/function", http.Header{"X-User": {"bob"}})
		})
	}
}

const restApplication = `import types, tokenring
from django.conf import settings
from django.core import asgi, wsgi

client = tokenring.Client(["http://127.0.0.1:8080"])
client.check("api", "startup")
settings.configure(ROOT_URLCONF="app", ALLOWED_HOSTS=["*"], SECRET_KEY="test", TOKENRING={"client": client},
                   REST_FRAMEWORK={"DEFAULT_AUTHENTICATION_CLASSES": ["app.ByHeader"], "UNAUTHENTICATED_USER": None})
wsgi, asgi = wsgi.get_wsgi_application(), asgi.get_asgi_application()

class ByHeader:
    def authenticate(self, request): return types.SimpleNamespace(pk=request.headers["X-User"]), None

from django.urls import path
from django.utils.decorators import method_decorator
from rest_framework import decorators, response, views

by_user = tokenring.django.limit("api", key=lambda request: request.user.pk)

class Method(views.APIView):
    @method_decorator(by_user)
    def get(self, request): return response.Response("Hello")

@decorators.api_view()
@by_user
def function(request): return response.Response("Hello")

urlpatterns = [path("method", Method.as_view()), path("function", function)]
`
