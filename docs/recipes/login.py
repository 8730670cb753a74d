"""Counts failed logins by account and by address."""
from flask import Flask, abort, request
from tokenring import Client
from tokenring.flask import Limiter

from accounts import verify

app = Flask(__name__)
limiter = Limiter(Client(["http://127.0.0.1:8080"], on_failure="deny"), app)


@app.post("/login")
@limiter.limit(["login-user", "login-address"], key=lambda: [request.form["user"].lower(), None], counts=lambda status: status == 401)
def login() -> str:
    return "Welcome" if verify(request.form["user"], request.form["password"]) else abort(401)
