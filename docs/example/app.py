"""A service with plans, a protected login and invoices. README.md says how to run it."""
import secrets

from flask import Flask, abort, make_response, request
from flask.typing import ResponseReturnValue
from tokenring import Client
from tokenring.flask import Limiter
from werkzeug.security import check_password_hash, generate_password_hash

from invoices import Unavailable, invoice_for, read_usage
from plans import CUSTOMERS, Customer, check_for

NODES = ["http://127.0.0.1:8080", "http://127.0.0.1:8090", "http://127.0.0.1:8100"]
PASSWORD_HASHES = {"alice": generate_password_hash("wonderland")}  # by user; look them up in your database
NO_USER_HASH = generate_password_hash(secrets.token_hex())  # an unknown user takes as long to refuse as a wrong password

app = Flask(__name__)
# A limit's on_failure applies on the nodes. If no node responds, the client decides, and by default allows the request.
limiter = Limiter(Client(NODES, on_failure="deny"), app)


def api_key() -> str:
    return request.headers.get("X-Api-Key", "")


def current_customer() -> Customer:
    return CUSTOMERS.get(api_key()) or abort(make_response("Unknown API key\n", 401))


@app.get("/hello")
@limiter.limit(choose=lambda: check_for(api_key()), counts=lambda status: status < 500 and status != 429)  # errors and denials are not billed
def hello() -> ResponseReturnValue:
    return f"Hello, {current_customer().name}\n"


@app.post("/login")
@limiter.limit(["login-user", "login-address"], key=lambda: [request.form["user"].lower(), None], counts=lambda status: status == 401)
def login() -> ResponseReturnValue:
    user, password = request.form["user"].lower(), request.form["password"]  # Flask responds with 400 if one is missing
    if not check_password_hash(PASSWORD_HASHES.get(user, NO_USER_HASH), password):
        return "Wrong user or password\n", 401
    return f"Welcome, {user}\n"


@app.get("/invoice")  # takes nothing from the quota, so a customer who has used it up still gets the invoice
def invoice() -> ResponseReturnValue:
    customer, period = current_customer(), request.args.get("period", "current")
    if period not in ("current", "previous"):
        return "The period must be current or previous\n", 400
    try:
        usage = read_usage(customer, period)
    except Unavailable as error:
        return f"No invoice, because {error}\n", 503
    if usage is None:
        return f"No usage is on record for the {period} period\n", 404
    return invoice_for(customer, usage)
