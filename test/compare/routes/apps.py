"""A trivial route behind one limiter, as that limiter's manual sets it up, with rate limit headers."""
import os

import fastapi
import flask
import flask_limiter
import slowapi
import tokenring

LIMITER, NODES, REDIS = (os.environ[name] for name in ("LIMITER", "NODES", "REDIS"))
PLENTY = "30000000/minute"


def key_of(request):
    return request.headers["X-Api-Key"]


def with_flask():
    def view():
        return "ok"

    app = flask.Flask(__name__)
    if LIMITER == "tokenring":
        view = tokenring.flask.Limiter(tokenring.Client(NODES), app).limit(key=key_of)(view)
    elif LIMITER == "Flask-Limiter":
        view = flask_limiter.Limiter(lambda: key_of(flask.request), app=app, storage_uri=REDIS, headers_enabled=True).limit(PLENTY)(view)
    app.get("/")(view)
    return app


def with_fastapi():
    async def view(request: fastapi.Request):
        return fastapi.Response("ok")

    app, dependencies = fastapi.FastAPI(), []
    if LIMITER == "tokenring":
        dependencies = [fastapi.Depends(tokenring.fastapi.Limiter(tokenring.AsyncClient(NODES), app).limit(key=key_of))]
    elif LIMITER == "slowapi":
        app.state.limiter = slowapi.Limiter(key_of, storage_uri=REDIS, headers_enabled=True)
        view = app.state.limiter.limit(PLENTY)(view)
    app.get("/", dependencies=dependencies)(view)
    return app
