"""Limits routes of FastAPI.

    limiter = Limiter(tokenring.AsyncClient(["http://127.0.0.1:8080"]), app)

    @app.get("/export", dependencies=[Depends(limiter.limit("exports", key=current_user_id))])
    async def export(): ...
"""

import inspect
from collections.abc import Awaitable, Callable, Sequence
from typing import Any

from fastapi import Depends, FastAPI, HTTPException, Response
from starlette.requests import HTTPConnection

from ._address import Proxies
from ._async import AsyncClient
from ._check import RESULT, SKIP, Costs, Limits, Result
from ._errors import RateLimited
from ._guard import AsyncAdmission, Counts, Refusal, Rule, StandIn, denial, expect_client, signature
from ._requests import asgi_address
from ._responses import Admissions, App, Receive, Scope, Send, closing_at_shutdown, refuse

__all__ = ["Limiter"]

_ADMISSIONS = "tokenring.admissions"  # its name in the scope


class Limiter:
    """Makes dependencies that check a request. Give it the application here, or later to init_app.

    If the peer is in trusted_proxies, the client's address is read from client_ip_header. Tests may replace `client`.
    """

    def __init__(
        self, client: AsyncClient | StandIn, app: FastAPI | None = None, *,
        trusted_proxies: str | Sequence[str] = (), client_ip_header: str = "X-Forwarded-For",
    ) -> None:
        self.client = client
        self._async_client()
        self._proxies = Proxies(trusted_proxies, client_ip_header)
        if app is not None:
            self.init_app(app)

    def init_app(self, app: FastAPI) -> None:
        """Lets the dependencies see the response, and turns an uncaught RateLimited into a 429 unless you have a handler for it."""
        app.add_middleware(_Follower, limiter=self)
        app.add_exception_handler(_Refused, _respond)
        if RateLimited not in app.exception_handlers:
            app.add_exception_handler(RateLimited, _respond)

    def address(self, request: HTTPConnection) -> str:
        """Returns the client's address as a key."""
        return asgi_address(request.scope, self._proxies)

    def limit(
        self, limit: Limits | None = None, *, key: Callable[..., Any] | None = None, cost: Costs = 1,
        choose: Callable[..., Any] | None = None, counts: Counts | None = None,
    ) -> Callable[..., Awaitable[Result | None]]:
        """Returns a dependency that checks the request and gives its Result. A denial raises RateLimited.

        key returns the key, or one for each limit, where None stands for the client's address. choose instead returns a whole Check, or
        SKIP. Both are dependencies themselves, so they can depend on the logged-in user, or they take only the request. counts gets the
        status of the response, and the check is refunded if it returns False. A slot is held until the response is complete.
        """
        rule = Rule(limit, choose=choose, counts=counts, key=key, cost=cost)

        async def admit(connection: HTTPConnection, chosen: Any) -> Result | None:
            admissions = connection.scope.get(_ADMISSIONS)
            if admissions is None:
                raise RuntimeError("the Limiter does not know this application: expected Limiter(client, app) or limiter.init_app(app)")
            check = chosen if choose else rule.with_key(chosen)
            if check is SKIP:
                return None
            try:
                admission = await AsyncAdmission.of(self._async_client(), rule, check, self.address(connection), admissions.verdict)
            except Refusal as refusal:
                raise _Refused(refusal) from None
            admissions.add(admission)
            connection.scope[RESULT] = admission.result
            if not admission.result.allowed:
                raise _Denied(admission.result)
            return admission.result

        dependency = _dependency(admit, choose or key)
        # Used as a decorator, it raises a TypeError that begins with this name.
        dependency.__qualname__ = "expected Depends(limiter.limit(...)), since limit is not a decorator: its dependency"
        return dependency

    def _async_client(self) -> AsyncClient:
        return expect_client(self.client, AsyncClient)


class _Refused(HTTPException):
    """An HTTPException gets its response also in a mounted application, which has none of our handlers."""

    def __init__(self, refusal: Refusal) -> None:
        super().__init__(refusal.status, refusal.message, dict(refusal.extra))
        self.refusal = refusal


class _Denied(RateLimited, _Refused):
    def __init__(self, result: Result) -> None:
        _Refused.__init__(self, denial(result))
        self.result = result


def _dependency(
    admit: Callable[[HTTPConnection, Any], Awaitable[Result | None]], function: Callable[..., Any] | None,
) -> Callable[..., Awaitable[Result | None]]:
    """Returns a dependency that passes the result of key or choose to admit.

    FastAPI would fill the argument of `lambda request: ...` from the query, so that a client could choose its key.
    """
    async def depending(*, connection: HTTPConnection, chosen: Any = Depends(function)) -> Result | None:
        return await admit(connection, chosen)

    async def calling(*, connection: HTTPConnection) -> Result | None:
        chosen = function(connection) if function else None
        return await admit(connection, await chosen if inspect.isawaitable(chosen) else chosen)

    if function and not _takes_only_the_request(function):
        return depending
    return calling


def _takes_only_the_request(function: Callable[..., Any]) -> bool:
    parameters = list(signature(function).parameters.values())
    if len(parameters) != 1 or parameters[0].default is not inspect.Parameter.empty:
        return False
    annotation = parameters[0].annotation
    return annotation is inspect.Parameter.empty or _is_unresolved_request(annotation, function)


def _is_unresolved_request(annotation: object, function: Callable[..., Any]) -> bool:
    """Whether it names a request's type that is imported only under TYPE_CHECKING. FastAPI would read that argument from the query too."""
    names = str(getattr(annotation, "__forward_arg__", annotation)).split(".")
    known = getattr(inspect.unwrap(function), "__globals__", names)
    return names[-1] in ("Request", "HTTPConnection", "WebSocket") and names[0] not in known


class _Follower:
    """Middleware, since a dependency cannot see the response."""

    def __init__(self, app: App, limiter: Limiter) -> None:
        self._app, self._limiter = app, limiter

    async def __call__(self, scope: Scope, receive: Receive, send: Send) -> None:
        if scope["type"] == "lifespan":
            return await self._app(scope, receive, closing_at_shutdown(self._limiter._async_client(), send))
        admissions = scope[_ADMISSIONS] = Admissions(scope, send)
        await admissions.run(self._app, scope, receive)


async def _respond(connection: HTTPConnection, error: Exception) -> Any:
    assert isinstance(error, (RateLimited, _Refused))
    refusal = denial(error.result) if isinstance(error, RateLimited) else error.refusal
    if connection.scope["type"] == "websocket":
        return await refuse(refusal, connection.scope, connection.scope[_ADMISSIONS].send)
    return Response(refusal.body, refusal.status, refusal.headers)
