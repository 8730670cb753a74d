"""The same limited routes in each framework. The header X-User stands for a login."""

import asyncio
import contextvars
import gc
import os
import sys
import threading
import time

from asgiref.sync import iscoroutinefunction, markcoroutinefunction

import tokenring

CLIENT = {"urls": os.environ["NODE"], "timeout": float(os.environ["TIMEOUT"]), "on_failure": os.environ.get("POLICY", "allow")}
EXPORTS = os.environ.get("LIMIT", "default")


def failed_login(status):
    return status == 401


def no_error(status):
    return status < 500


def no_denial(status):
    return status != 429


def outer_check(request):
    return tokenring.Check("quota,window", request.headers["X-User"]) if request.path.startswith(("/stacked", "/uncaught")) else tokenring.SKIP


def inner_check(request):
    return tokenring.Check(request.headers["X-Inner"], request.headers["X-User"], cost=int(request.headers["X-Cost"]))


def stacked(app, kind):
    """Puts layers of plain middleware around a framework."""
    def deny_in_wsgi(environ, start_response):
        if environ["PATH_INFO"] == "/stacked/refunding":
            client.refund("quota", environ["HTTP_X_USER"])
        start_response(f"{402 if environ['PATH_INFO'] == '/stacked/custom' else environ['HTTP_X_STATUS']} Custom", [])
        return []

    async def deny_in_asgi(scope, receive, send):
        if scope["path"] == "/stacked/refunding":
            await client.refund("quota", dict(scope["headers"])[b"x-user"].decode())
        status = 402 if scope["path"] == "/stacked/custom" else int(dict(scope["headers"])[b"x-status"])
        await send({"type": "http.response.start", "status": status})
        await send({"type": "http.response.body"})

    def only(*paths):
        return lambda request: inner_check(request) if request.path in paths else tokenring.SKIP

    client, denied = (tokenring.Client(**CLIENT), deny_in_wsgi) if kind is tokenring.wsgi else (tokenring.AsyncClient(**CLIENT), deny_in_asgi)
    app = kind.RateLimitMiddleware(app, client, choose=only("/stacked/soft"), denied=app)
    app = kind.RateLimitMiddleware(app, client, choose=only("/stacked/custom", "/stacked/fallback", "/stacked/refunding"), denied=denied)
    return kind.RateLimitMiddleware(app, client, choose=outer_check)


def typed_key():
    """Returns a key function whose annotation cannot be evaluated, as if its type were imported under TYPE_CHECKING."""
    names, annotation = {}, "Request" if sys.version_info >= (3, 14) else "'Request'"
    exec(f"def key(request: {annotation}): return request.headers.get('X-User')", names)
    return names["key"]


def work():
    open("working", "w").close()
    while not os.path.exists("end"):
        time.sleep(0.02)
    return "done"


async def idle_beside_a_thread(seconds):
    context = contextvars.copy_context()
    threading.Thread(target=context.run, args=[time.sleep, 3600], daemon=True).start()  # nobody awaits it, so it holds no slot
    open("working", "w").close()
    await asyncio.sleep(seconds)


def verify(password):
    if password == "slow":
        work()
    return password == "right"


def flask_app():
    import flask
    import flask_cors
    from tokenring.flask import Limiter

    app, client = flask.Flask(__name__), tokenring.Client(**CLIENT)
    flask_cors.CORS(app)
    limiter, exports = Limiter(client, app), flask.Blueprint("exports", __name__)

    @app.before_request
    def log_in():
        flask.g.user = flask.request.headers.get("X-User")

    def route(path, limit, view, **options):
        app.add_url_rule(path, path, limiter.limit(limit, key=lambda: flask.g.user, **options)(view))

    limiter.limit_all(exports, EXPORTS, key=lambda request: flask.g.user)
    exports.add_url_rule("/export", "export", lambda: "exported")
    app.register_blueprint(exports)
    route("/work", "one", work)
    route("/login", "locking", lambda: "in" if verify(flask.request.headers["X-Password"]) else flask.abort(401), counts=failed_login)
    route("/fail", "quota", lambda: 1 / 0, counts=no_error)
    route("/", "large", lambda: "served")
    app.add_url_rule("/uncaught", "uncaught", lambda: client.slot("twenty", "uncaught", cost=21).__enter__())
    route("/stacked/plain", "tokens", limiter.limit(choose=inner_check)(lambda: ("", int(flask.request.headers["X-Status"]))), counts=no_denial)
    app.add_url_rule("/stacked/begun", "begun", lambda: limiter.limit(choose=inner_check)(lambda: "mailed")())
    app.add_url_rule("/stacked/soft", "soft", lambda: "served")
    route("/download", "slots,quota", limiter.limit("one", key=typed_key())(lambda: work() and flask.send_file(__file__)))
    return stacked(app, tokenring.wsgi)


urlpatterns = []


def log_in_to_django(get_response):
    def middleware(request):
        request.user = request.headers.get("X-User")
        return get_response(request)

    return markcoroutinefunction(middleware) if iscoroutinefunction(get_response) else middleware


log_in_to_django.sync_capable = log_in_to_django.async_capable = True


def choose_in_django(request):
    return tokenring.Check(EXPORTS, request.user) if request.path == "/export" else tokenring.SKIP


def set_up_django(adapt):
    import django
    from django.conf import settings
    from django.http import FileResponse, HttpResponse, StreamingHttpResponse
    from django.urls import path
    from tokenring.django import limit

    client = tokenring.Client(**CLIENT)
    settings.configure(
        ROOT_URLCONF=__name__, ALLOWED_HOSTS=["*"], SECRET_KEY="unused", CORS_ALLOW_ALL_ORIGINS=True,
        MIDDLEWARE=["corsheaders.middleware.CorsMiddleware", "routes.log_in_to_django", "tokenring.django.RateLimitMiddleware"],
        TOKENRING={"client": client, **({"limit": EXPORTS} if "LIMIT" in os.environ else {"choose": "routes.choose_in_django"})},
    )

    def route(name, limit_name, view, **options):
        return path(name, limit(limit_name, key=lambda request: request.user, **options)(adapt(view)))

    def in_two_slots(view):
        return limit("slots,quota", key=typed_key())(limit("one", key=typed_key())(view))

    def cyclic(request):
        response = StreamingHttpResponse([work()])
        response.itself = response  # as in Django REST framework
        return response

    async def idle(request):
        await idle_beside_a_thread(3600 if django.VERSION >= (5,) else 0)  # earlier versions cancel nothing
        return HttpResponse()

    gc.disable()  # no slot may wait for a collection
    urlpatterns.extend([
        route("stacked/plain", "tokens", limit(choose=inner_check)(lambda r: HttpResponse(status=int(r.headers["X-Status"]))), counts=no_denial),
        path("stacked/begun", lambda request: limit(choose=inner_check)(lambda r: HttpResponse("mailed"))(request)),
        path("stacked/soft", lambda request: HttpResponse()),
        path("download", in_two_slots(lambda request: work() and FileResponse(open(__file__, "rb")))),
        path("cyclic", in_two_slots(cyclic)),
        path("thread", in_two_slots(adapt(lambda request: HttpResponse(work())))),
        path("idle", in_two_slots(idle)),
        path("export", lambda request: HttpResponse()),
        route("work", "one", lambda request: HttpResponse(work())),
        route("login", "locking", lambda request: HttpResponse(status=200 if verify(request.headers["X-Password"]) else 401), counts=failed_login),
        route("fail", "quota", lambda request: 1 / 0, counts=no_error),
        path("uncaught", lambda request: client.slot("twenty", "uncaught", cost=21).__enter__()),
    ])


def django_app():
    from django.core.wsgi import get_wsgi_application
    set_up_django(lambda view: view)
    return stacked(get_wsgi_application(), tokenring.wsgi)


def django_asgi_app():
    from django.core.asgi import get_asgi_application

    def as_async(view):
        async def async_view(request):
            return await asyncio.to_thread(view, request)

        return async_view

    set_up_django(as_async)
    return stacked(get_asgi_application(), tokenring.asgi)


def fastapi_app():
    import anyio
    from fastapi import Depends, FastAPI, Header, HTTPException, Response
    from fastapi.middleware.cors import CORSMiddleware
    from tokenring.fastapi import Limiter

    app, client = FastAPI(), tokenring.AsyncClient(**CLIENT)
    app.add_middleware(CORSMiddleware, allow_origins=["*"])
    limiter = Limiter(client, app)

    async def user(x_user: str = Header(None)):
        return x_user

    def route(path, limit, handler, key=user, **options):
        app.add_api_route(path, handler, dependencies=[Depends(limiter.limit(limit, key=key, **options))])

    def login(x_password: str = Header()):
        if not verify(x_password):
            raise HTTPException(401)

    async def served():
        return "served"

    @app.get("/uncaught")
    async def uncaught():
        async with client.slot("twenty", "uncaught", cost=21):
            pass

    route("/export", EXPORTS, served, key=lambda request: request.headers.get("X-User"))
    route("/work", "one", work)
    route("/login", "locking", login, counts=failed_login)
    route("/fail", "quota", lambda: 1 / 0, counts=no_error)
    route("/", "large", served)

    @app.get("/stacked/plain", dependencies=[Depends(limiter.limit("tokens", key=user, counts=no_denial))])
    async def plain(x_status: int = Header(), result=Depends(limiter.limit(choose=inner_check))):
        return Response(status_code=x_status)

    async def thread():
        await asyncio.to_thread(work)

    async def idle():
        await idle_beside_a_thread(3600)

    app.add_api_route("/stacked/begun", uncaught)
    app.add_api_route("/stacked/soft", served)
    for path, handler in {"/download": work, "/thread": thread, "/idle": idle}.items():
        app.add_api_route(path, handler, dependencies=[Depends(limiter.limit(limit, key=typed_key())) for limit in ("slots,quota", "one")])

    async def cancelling(scope, receive, send):
        """Cancels a request as an outer timeout does, but when its client leaves."""
        async def left():
            while (await receive())["type"] != "http.disconnect":
                pass

        if scope.get("query_string") == b"anyio":
            async with anyio.create_task_group() as group:
                group.start_soon(app, scope, receive, send)
                await left()
                group.cancel_scope.cancel()
        elif scope.get("query_string") == b"asyncio":
            task = asyncio.create_task(app(scope, receive, send))
            await left()
            task.cancel()
        else:
            await app(scope, receive, send)

    return stacked(cancelling, tokenring.asgi)


def fastapi_with_middleware():
    from fastapi import FastAPI
    app = FastAPI()
    app.add_middleware(tokenring.asgi.RateLimitMiddleware, client=tokenring.AsyncClient(**CLIENT), limit=EXPORTS)
    return app
