"""Middleware for any WSGI application. tokenring.flask and tokenring.django run inside those frameworks instead."""

from __future__ import annotations

from collections.abc import Callable, Iterable, Sequence
from functools import partial
from http import HTTPStatus
from typing import TYPE_CHECKING

from ._address import Proxies
from ._check import RESULT, SKIP, Check, Limits, Skip
from ._errors import RateLimited
from ._guard import Admission, Counts, HeldBody, Refusal, Request, Rule, StandIn, denial, expect_client, headers_to_add
from ._guard import verdict_of
from ._requests import wsgi_request
from ._sync import Client

if TYPE_CHECKING:
    from _typeshed import OptExcInfo
    from _typeshed.wsgi import StartResponse, WSGIApplication, WSGIEnvironment

__all__ = ["RateLimitMiddleware"]


class RateLimitMiddleware:
    """Checks each request before the application runs, and adds the rate limit headers to the response.

    By default, a request takes one token of `limit`, with the client's address as the key. choose returns another Check for a
    request, or SKIP. counts gets the status of the response, and the check is refunded if it returns False. If the peer is in
    trusted_proxies, the address is read from client_ip_header. denied is an application that responds in place of the default 429.
    Both applications find the Result in environ["tokenring.result"].

    A slot is held until the server closes the response.
    """

    def __init__(
        self, app: WSGIApplication, client: Client | StandIn, *, limit: Limits | None = None,
        choose: Callable[[Request], Check | Skip] | None = None, counts: Counts | None = None,
        trusted_proxies: str | Sequence[str] = (), client_ip_header: str = "X-Forwarded-For", denied: WSGIApplication | None = None,
    ) -> None:
        self._client = expect_client(client, Client)
        self._app, self._choose, self._denied = app, choose, denied
        self._rule = Rule(limit, choose=choose, counts=counts)
        self._proxies = Proxies(trusted_proxies, client_ip_header)

    def __call__(self, environ: WSGIEnvironment, start_response: StartResponse) -> Iterable[bytes]:
        if not isinstance(environ, dict) or "wsgi.version" not in environ:
            raise TypeError("expected a WSGI request: an ASGI application such as FastAPI needs tokenring.asgi.RateLimitMiddleware")
        request = wsgi_request(environ, self._proxies)
        check = self._choose(request) if self._choose else self._rule.check
        if check is SKIP:
            return self._run_app(environ, start_response)
        verdict = verdict_of(environ)
        try:
            admission = Admission(self._client, self._rule, check, request.address, verdict)
        except Refusal as refusal:
            return _refuse(refusal, environ, start_response)
        result = environ[RESULT] = admission.result

        def start(status: str, headers: list[tuple[str, str]], exc_info: OptExcInfo | None = None) -> Callable[[bytes], object]:
            admission.responded(int(status[:3]))
            return start_response(status, [*headers, *headers_to_add(result, headers)], exc_info)

        if not result.allowed:
            if self._denied == self._app:  # a soft limit serves the request
                verdict.refusal = None
            return (self._denied or partial(_refuse, denial(result)))(environ, start)
        try:
            body = self._run_app(environ, start)
        except BaseException as error:
            admission.release()
            if isinstance(error, Exception):
                admission.responded(500)
            raise
        return HeldBody(body, admission.release) if result.lease else body

    def _run_app(self, environ: WSGIEnvironment, start_response: StartResponse) -> Iterable[bytes]:
        started = False

        def start(status: str, headers: list[tuple[str, str]], exc_info: OptExcInfo | None = None) -> Callable[[bytes], object]:
            nonlocal started
            started = True
            return start_response(status, headers, exc_info)

        try:
            return self._app(environ, start)
        except RateLimited as error:
            if started:
                raise
            return _refuse(denial(error.result), environ, start_response)


def _refuse(refusal: Refusal, environ: WSGIEnvironment, start_response: StartResponse) -> Iterable[bytes]:
    start_response(f"{refusal.status} {HTTPStatus(refusal.status).phrase}", list(refusal.headers.items()))
    return [] if environ["REQUEST_METHOD"] == "HEAD" else [refusal.body]
