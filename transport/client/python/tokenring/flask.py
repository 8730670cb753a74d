"""Limits routes of Flask. The checks run inside the application, so they know the logged-in user, and a 429 gets its CORS headers.

    limiter = Limiter(tokenring.Client(["http://127.0.0.1:8080"]), app)

    @app.get("/export")
    @limiter.limit("exports", key=lambda request: g.user.id)
    def export(): ...
"""

from __future__ import annotations

import inspect
import sys
from collections.abc import Callable, Iterable, Sequence
from functools import partial, wraps
from typing import Any, TypeVar, cast

import flask
from werkzeug.exceptions import HTTPException

from ._address import Proxies
from ._check import Costs, Limits, Result
from ._errors import RateLimited, log
from ._guard import RESULT, Admission, Counts, HeldBody, Refusal, StandIn, denial, expect_client, verdict_of
from ._requests import wsgi_address
from ._sync import Client
from ._views import ViewRule, add_headers

__all__ = ["Limiter"]

_ADMISSIONS = "tokenring.admissions"  # its name in the environ: the checks whose slots are held, the innermost first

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
        self._unverified: list[tuple[object, object]] = []  # views and their decorated forms, until the next request
        if app is not None:
            self.init_app(app)

    def init_app(self, app: flask.Flask) -> None:
        """Lets the checks see the response, and turns an uncaught RateLimited into a 429 unless you have a handler for it."""
        if "tokenring" in app.extensions:
            return
        app.extensions["tokenring"] = self
        app.after_request_funcs.setdefault(None, []).insert(0, _finish)  # so it runs last, and sees the final status
        app.teardown_request(_tear_down)
        app.before_request(self._report_misplaced)
        if RateLimited not in app.error_handler_spec[None][None]:
            app.register_error_handler(RateLimited, lambda error: _respond(denial(error.result)))

    def address(self, request: flask.Request) -> str:
        """Returns the client's address as a key."""
        return wsgi_address(request.environ, self._proxies)

    def limit(
        self, limit: Limits | None = None, *, key: Callable[..., Any] | None = None, cost: Costs = 1,
        choose: Callable[..., Any] | None = None, counts: Counts | None = None,
    ) -> Callable[[View], View]:
        """Returns a decorator that checks each request of a view. Put it below those of the route and of the login.

        key gets the request and returns the key, or one for each limit, where None stands for the client's address. choose instead returns
        a whole Check, or SKIP. counts gets the status of the response, and the check is refunded if it returns False. A denial raises
        RateLimited. The view finds the Result in request.environ["tokenring.result"]. A slot is held until the response is complete.
        """
        rule = ViewRule(limit, key=key, cost=cost, choose=choose, counts=counts)

        def decorate(view: View) -> View:
            if isinstance(view, (flask.Flask, flask.Blueprint)):
                raise TypeError("limit decorates one view: expected limiter.limit_all(blueprint, ...)")

            @wraps(view)
            def limited(*args: Any, **kwargs: Any) -> Any:
                handles_an_error = isinstance(sys.exc_info()[1], HTTPException)
                try:
                    self._admit(rule)
                except _Refused as refused:
                    if handles_an_error:  # Flask would turn a second one into a 500
                        return refused.response
                    raise
                return flask.current_app.ensure_sync(view)(*args, **kwargs)

            self._unverified.append((view, limited))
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

    def _admit(self, rule: ViewRule) -> None:
        if "tokenring" not in flask.current_app.extensions:
            raise RuntimeError("the Limiter does not know this application: expected Limiter(client, app) or limiter.init_app(app)")
        request = flask.request
        try:
            admission = rule.admit(expect_client(self.client, Client), request, self.address(request), verdict_of(request.environ))
        except Refusal as refusal:
            raise _Refused(refusal) from None
        if admission:
            request.environ.setdefault(_ADMISSIONS, []).insert(0, admission)
            request.environ[RESULT] = admission.result
            if not admission.result.allowed:
                raise _Denied(admission.result)

    def _report_misplaced(self) -> None:
        """Logs the views whose route has got them without their limit."""
        decorated, self._unverified = self._unverified, []
        routed = list(flask.current_app.view_functions.values()) if decorated else []
        for view, limited in decorated:
            if view in routed and not any(inspect.unwrap(one, stop=lambda inner: inner is limited) is limited for one in routed):
                log.error("the view %s has no limit: expected @limiter.limit below the decorator of its route", getattr(view, "__name__", view))


class _Refused(HTTPException):
    """Handlers for all exceptions pass an HTTPException on, and extensions such as Flask-RESTful respond with its status."""

    def __init__(self, refusal: Refusal) -> None:
        super().__init__(refusal.message, _respond(refusal))
        self.code = refusal.status


class _Denied(RateLimited, _Refused):
    code = 429  # for errorhandler(429)

    def __init__(self, result: Result) -> None:
        _Refused.__init__(self, denial(result))
        self.result = result


def _respond(refusal: Refusal) -> flask.Response:
    verdict_of(flask.request.environ).refused = True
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
