"""Limits routes of Flask. The checks run inside the application, so they know the logged-in user, and a 429 gets its CORS headers.

    limiter = Limiter(tokenring.Client(["http://127.0.0.1:8080"]), app)

    @app.get("/export")
    @limiter.limit("exports", key=lambda request: g.user.id)
    def export(): ...
"""

from __future__ import annotations

import inspect
import sys
import threading
from collections.abc import Callable, Iterable, Sequence
from functools import partial, wraps
from typing import Any, TypeVar, cast
from weakref import WeakSet

import flask
from werkzeug.exceptions import HTTPException, TooManyRequests

from ._address import Proxies
from ._check import RESULT, Costs, Limits, Result
from ._errors import RateLimited, log
from ._guard import Admission, Counts, HeldBody, Refusal, StandIn, denial, expect_client
from ._requests import wsgi_address
from ._sync import Client
from ._views import ViewRule, add_headers, layers, verdict_for

__all__ = ["Limiter"]

_ADMISSIONS = "tokenring.admissions"  # its name in the environ: the checks whose slots are held, the innermost first
_ROUTED = "tokenring.routed"  # likewise: the view, once Flask has called it

View = TypeVar("View", bound=Callable[..., Any])


class Limiter:
    """Makes decorators that check a request. Give it the application here, or later to init_app.

    If the peer is in trusted_proxies, the client's address is read from client_ip_header. Tests may replace `client`.
    """

    def __init__(
        self, client: Client | StandIn, app: flask.Flask | None = None, *,
        trusted_proxies: str | Sequence[str] = (), client_ip_header: str = "X-Forwarded-For",
    ) -> None:
        expect_client(client, Client)
        self.client = client
        self._proxies = Proxies(trusted_proxies, client_ip_header)
        self._decorated: list[tuple[ViewRule, Any, object]] = []  # each with its view, and the limited form of that
        self._verified: WeakSet[flask.Flask] = WeakSet()  # applications whose routes have all their limits
        self._verifying = threading.Lock()
        if app is not None:
            self.init_app(app)

    def init_app(self, app: flask.Flask) -> None:
        """Lets the checks see the response, and turns an uncaught RateLimited into a 429 unless you have a handler for it."""
        app.before_request(partial(self._enforce_misplaced, app))
        if "tokenring" in app.extensions:
            return
        app.extensions["tokenring"] = self
        app.after_request_funcs.setdefault(None, []).insert(0, _finish)  # so it runs last, and sees the final status
        app.teardown_request(_tear_down)
        setattr(app, "dispatch_request", partial(_dispatch, app.dispatch_request))
        if RateLimited not in app.error_handler_spec[None][None]:
            app.register_error_handler(RateLimited, _handle_denial)

    def address(self, request: flask.Request) -> str:
        """Returns the client's address as a key."""
        return wsgi_address(request.environ, self._proxies)

    def limit(
        self, limit: Limits | None = None, *, key: Callable[..., Any] | None = None, cost: Costs = 1,
        choose: Callable[..., Any] | None = None, counts: Counts | None = None,
    ) -> Callable[[View], View]:
        """Returns a decorator that checks each request of a view. Put it below that of the login.

        key gets the request and returns the key, or one for each limit, where None stands for the client's address. choose instead returns
        a whole Check, or SKIP. counts gets the status of the response, and the check is refunded if it returns False. A denial raises
        RateLimited. The view finds the Result in request.environ["tokenring.result"]. A slot is held until the response is complete.
        """
        rule = ViewRule(limit, key=key, cost=cost, choose=choose, counts=counts)

        def decorate(view: View) -> View:
            if isinstance(view, (flask.Flask, flask.Blueprint)):
                raise TypeError("limit decorates one view: expected limiter.limit_all(blueprint, ...)")

            limited = self._limited(rule, view)
            if not flask.has_request_context():
                self._decorated.append((rule, view, limited))
            return cast(View, limited)

        return decorate

    def limit_all(
        self, routes: flask.Flask | flask.Blueprint, limit: Limits | None = None, *, key: Callable[..., Any] | None = None, cost: Costs = 1,
        choose: Callable[..., Any] | None = None, counts: Counts | None = None,
    ) -> None:
        """Checks each request of an application or a blueprint, except the CORS preflights that Flask answers without a view.

        Static files and health checks count too, unless choose returns SKIP for them.
        It runs after the before_request functions that are registered so far. The other arguments are those of limit.
        """
        rule = ViewRule(limit, key=key, cost=cost, choose=choose, counts=counts)

        def admit() -> None:
            automatic = flask.request.method == "OPTIONS" and getattr(flask.request.url_rule, "provide_automatic_options", False)
            if not automatic:
                self._admit(rule)

        routes.before_request(admit)

    def _limited(self, rule: ViewRule, view: Callable[..., Any]) -> Callable[..., Any]:
        @wraps(view)
        def limited(*args: Any, **kwargs: Any) -> Any:
            handles_an_error = isinstance(sys.exc_info()[1], HTTPException)
            try:
                self._admit(rule, view)
            except _Refused as refused:
                if handles_an_error:  # Flask would turn a second one into a 500
                    return refused.response
                raise
            return flask.current_app.ensure_sync(view)(*args, **kwargs)

        return limited

    def _admit(self, rule: ViewRule, view: object = None) -> None:
        if "tokenring" not in flask.current_app.extensions:
            raise RuntimeError("the Limiter does not know this application: expected Limiter(client, app) or limiter.init_app(app)")
        request = flask.request
        verdict = verdict_for(view, request.environ.get(_ROUTED, ()), request.environ)
        try:
            admission = rule.admit(expect_client(self.client, Client), request, self.address(request), verdict)
        except Refusal as refusal:
            raise _Refused(refusal) from None
        if admission:
            request.environ.setdefault(_ADMISSIONS, []).insert(0, admission)
            request.environ[RESULT] = admission.result
            if not admission.result.allowed:
                raise _Denied(admission.result)

    def _enforce_misplaced(self, app: flask.Flask) -> None:
        """Adds the limits whose decorator is above that of the route, which has therefore got the view without them."""
        with self._verifying:
            if app in self._verified:
                return
            self._verified.add(app)
            routes = dict(app.view_functions)
            in_place = {id(layer) for routed in routes.values() for layer in layers(routed)}
            for rule, view, limited in self._decorated:
                keeps_its_name = any(view is one for one in getattr(layers(view)[-1], "__globals__", {}).values())  # so limit has made a copy
                if id(limited) in in_place or keeps_its_name:
                    continue
                missed = [name for name, routed in routes.items() if routed in layers(view) or getattr(routed, "view_class", None) is view]
                for endpoint in missed:
                    app.view_functions[endpoint] = self._limited(rule, app.view_functions[endpoint])
                    log.warning("the route of %s has no limit below its decorator, so the one above it is enforced", endpoint)


class _Refused(HTTPException):
    """Handlers for all exceptions pass an HTTPException on, and extensions such as Flask-RESTful respond with its status."""

    def __init__(self, refusal: Refusal) -> None:
        super().__init__(refusal.message, _respond(refusal))
        self.code = refusal.status


class _Denied(RateLimited, _Refused):
    code = 429  # Flask reads it from the class

    def __init__(self, result: Result) -> None:
        _Refused.__init__(self, denial(result))
        self.result = result


def _dispatch(dispatch_request: Callable[[], object]) -> object:
    """Calls the view. A denial of slot() or wait() becomes an HTTPException, since extensions turn any other error into a 500."""
    flask.request.environ[_ROUTED] = [flask.current_app.view_functions.get(flask.request.endpoint or "")]
    try:
        return dispatch_request()
    except RateLimited as error:
        if type(error) is RateLimited:
            raise _Denied(error.result) from error
        raise


def _handle_denial(error: RateLimited) -> flask.Response:
    """Calls the application's errorhandler(429), if any. If _Denied were a TooManyRequests, that would hide its handler for RateLimited."""
    app, refusal = flask.current_app, denial(error.result)
    for scope in *flask.request.blueprints, None:
        if handler := app.error_handler_spec[scope][429].get(TooManyRequests):
            response = app.make_response(app.ensure_sync(handler)(TooManyRequests(refusal.message, _respond(refusal))))
            add_headers(error.result, response.headers)
            return response
    return _respond(refusal)


def _respond(refusal: Refusal) -> flask.Response:
    return flask.Response(refusal.body, refusal.status, refusal.headers)


def _finish(response: flask.Response) -> flask.Response:
    admissions: list[Admission] = flask.request.environ.get(_ADMISSIONS, [])
    for admission in admissions:
        add_headers(admission.result, response.headers)
        admission.responded(response.status_code)
    flask.request.environ.pop(_ADMISSIONS, None)
    generates = response.is_streamed and (inspect.isgenerator(response.response) or response.content_length is None)  # unlike a file
    if generates and any(admission.result.lease for admission in admissions):
        response.response = HeldBody(cast(Iterable[bytes], response.response), partial(_release, admissions))
    else:
        _release(admissions)
    return response


def _tear_down(error: BaseException | None) -> None:
    """Ends the checks of a request that has no response, since an exception propagates."""
    admissions: list[Admission] = flask.request.environ.pop(_ADMISSIONS, [])
    _release(admissions)
    for admission in admissions:
        if isinstance(error, Exception):
            admission.responded(500)


def _release(admissions: list[Admission]) -> None:
    for admission in admissions:
        admission.release()
