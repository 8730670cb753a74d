"""Middleware for Flask, Django and other WSGI applications."""

from __future__ import annotations

import time
import weakref
from collections.abc import Callable, Iterable, Iterator, Sequence
from functools import partial
from http import HTTPStatus
from typing import TYPE_CHECKING

from ._check import Check, Limits, Result
from ._errors import Error
from ._guard import LISTS, RESULT, SKIP, Guard, Refusal, Request, Skip, delay, denial
from ._sync import Client

if TYPE_CHECKING:
    from _typeshed import OptExcInfo
    from _typeshed.wsgi import StartResponse, WSGIApplication, WSGIEnvironment

__all__ = ["RateLimitMiddleware"]


class RateLimitMiddleware:
    """Checks each request before the application runs, and adds the rate limit headers to the response.

    By default, a request takes one token of `limit`, with the client's address as the key. choose returns another Check for a
    request, or SKIP. If the peer is in trusted_proxies, the address is read from client_ip_header. denied is an application
    that responds in place of the default 429. Both applications find the Result in environ["tokenring.result"].

    A slot is held until the server closes the response.
    """

    def __init__(
        self, app: WSGIApplication, client: Client, *, limit: Limits | None = None, choose: Callable[[Request], Check | Skip] | None = None,
        trusted_proxies: str | Sequence[str] = (), client_ip_header: str = "X-Forwarded-For", denied: WSGIApplication | None = None,
    ) -> None:
        if not isinstance(client, Client):
            raise TypeError(f"client: expected a tokenring.Client, not {type(client).__name__}")
        self._app, self._client, self._choose, self._denied = app, client, choose, denied
        self._guard = Guard(client._core, limit, choose is not None, trusted_proxies, client_ip_header)

    def __call__(self, environ: WSGIEnvironment, start_response: StartResponse) -> Iterable[bytes]:
        if not isinstance(environ, dict) or "wsgi.version" not in environ:
            raise TypeError("expected a WSGI request: an ASGI application such as FastAPI needs tokenring.asgi.RateLimitMiddleware")
        headers = {name.removeprefix("HTTP_").replace("_", "-").lower(): value
                   for name, value in environ.items() if name.startswith(("HTTP_", "CONTENT_"))}
        # Flask routes //login as /login.
        path = "/" + environ.get("PATH_INFO", "").lstrip("/").encode("latin-1", "replace").decode(errors="replace")
        request = self._guard.request(environ["REQUEST_METHOD"], path, headers, environ.get("REMOTE_ADDR") or "", environ)
        check = self._choose(request) if self._choose else self._guard.default
        if check is SKIP:
            return self._app(environ, start_response)
        result, release = self._check(request, check)
        if isinstance(result, Refusal):
            return _refuse(result, environ, start_response)
        environ[RESULT], extra = result, list(result.headers.items())

        def start(status: str, headers: list[tuple[str, str]], exc_info: OptExcInfo | None = None) -> Callable[[bytes], object]:
            own = {name.lower() for name, _ in headers} - LISTS
            return start_response(status, [*headers, *(header for header in extra if header[0].lower() not in own)], exc_info)

        if not result.allowed:
            return (self._denied or partial(_refuse, denial(result)))(environ, start)
        try:
            body = self._app(environ, start)
        except BaseException:
            release()
            raise
        return _HeldBody(body, release) if result.lease else body

    def _check(self, request: Request, check: object) -> tuple[Result | Refusal, Callable[[], None]]:
        try:
            call = self._guard.call(request, check)
            self._guard.pending.add(call)
            try:
                result, release = self._client._hold(call)
            finally:
                self._guard.pending.discard(call)
        except Error as error:
            return self._guard.unchecked(error), lambda: None
        if seconds := delay(call, result):
            time.sleep(seconds)
        return result, release


class _HeldBody:
    """A response that releases a slot at its end."""

    def __init__(self, body: Iterable[bytes], release: Callable[[], None]) -> None:
        self._body = body
        self._release = weakref.finalize(self, release)  # also if other middleware drops the response without closing it

    def __iter__(self) -> Iterator[bytes]:
        for chunk in self._body:  # `yield from` would close the body a second time
            yield chunk
        self._release()

    def close(self) -> None:
        try:
            if close := getattr(self._body, "close", None):
                close()
        finally:
            self._release()


def _refuse(refusal: Refusal, environ: WSGIEnvironment, start_response: StartResponse) -> Iterable[bytes]:
    headers, body = refusal.render()
    start_response(f"{refusal.status} {HTTPStatus(refusal.status).phrase}", headers)
    return [] if environ["REQUEST_METHOD"] == "HEAD" else [body]
