"""A service for each framework. The headers of a request choose its check."""

import asyncio
import os
import time

import tokenring
import tokenring.asgi
import tokenring.wsgi

CLIENT = {"urls": os.environ["NODE"], "timeout": float(os.environ["TIMEOUT"]), "on_failure": os.environ["POLICY"]}


def choose(request):
    header = request.headers.get
    if request.path == "/health":
        return tokenring.SKIP
    if request.path == "/forgotten":
        return None
    return tokenring.Check(header("X-Limit", "default"), header("X-Api-Key"), plan=header("x-plan"), max_wait=float(header("X-Wait", 0)))


OPTIONS = {"choose": choose, "trusted_proxies": ["127.0.0.9"]}


def chunks():
    """Streams until the client leaves, or until the file `end` exists."""
    while not os.path.exists("end"):
        yield b"chunk\n"
        time.sleep(0.02)


async def chunks_async():
    while not os.path.exists("end"):
        yield b"chunk\n"
        await asyncio.sleep(0.02)


def flask_app():
    from flask import Flask, Response, request
    app = Flask(__name__)
    app.config["PROPAGATE_EXCEPTIONS"] = True
    app.add_url_rule("/stream", "stream", lambda: Response(chunks()))
    app.add_url_rule("/fail", "fail", lambda: 1 / 0)
    app.add_url_rule("/echo", "echo", lambda: request.get_data(), methods=["POST"])
    app.add_url_rule("/health", "health", lambda: "healthy")
    app.add_url_rule("/", "key", lambda: request.environ["tokenring.result"].key)
    app.wsgi_app = tokenring.wsgi.RateLimitMiddleware(app.wsgi_app, tokenring.Client(**CLIENT), **OPTIONS)
    return app


urlpatterns = []


def django_app():
    from django.conf import settings
    from django.core.wsgi import get_wsgi_application
    from django.http import HttpResponse, StreamingHttpResponse
    from django.urls import path
    settings.configure(ROOT_URLCONF=__name__, ALLOWED_HOSTS=["*"], SECRET_KEY="unused")
    urlpatterns.extend([
        path("stream", lambda r: StreamingHttpResponse(chunks())), path("fail", lambda r: 1 / 0), path("echo", lambda r: HttpResponse(r.body)),
        path("health", lambda r: HttpResponse("healthy")), path("", lambda r: HttpResponse(r.META["tokenring.result"].key)),
    ])
    return tokenring.wsgi.RateLimitMiddleware(get_wsgi_application(), tokenring.Client(**CLIENT), **OPTIONS)


def fastapi_app():
    from fastapi import FastAPI, WebSocket
    from fastapi.responses import PlainTextResponse, StreamingResponse
    app = FastAPI()

    async def echo(request):
        return PlainTextResponse(await request.body())

    async def choose_later(request):
        await asyncio.sleep(0)
        return choose(request)

    @app.websocket("/socket")
    async def socket(ws: WebSocket):
        await ws.accept()
        await ws.receive()

    app.add_route("/stream", lambda r: StreamingResponse(chunks_async()))
    app.add_route("/fail", lambda r: 1 / 0)
    app.add_route("/echo", echo, methods=["POST"])
    app.add_route("/health", lambda r: PlainTextResponse("healthy"))
    app.add_route("/", lambda r: PlainTextResponse(r.scope["tokenring.result"].key))
    app.add_middleware(tokenring.asgi.RateLimitMiddleware, client=tokenring.AsyncClient(**CLIENT), **OPTIONS | {"choose": choose_later})
    return app
