"""Middleware for FastAPI, Starlette and other ASGI applications. tokenring.fastapi limits single routes."""

from __future__ import annotations

import inspect
import sys
from collections.abc import Awaitable, Callable, Sequence

from ._address import Proxies
from ._async import AsyncClient
from ._check import RESULT, SKIP, Check, Limits, Skip
from ._errors import Error
from ._guard import VERDICT, AsyncAdmission, Counts, Refusal, Request, Rule, StandIn, denial, expect_client
from ._requests import asgi_request
from ._responses import Admissions, closing_at_shutdown, refuse
from ._responses import App as App, Message as Message, Receive as Receive, Scope as Scope, Send as Send  # noqa: F401

__all__ = ["RateLimitMiddleware"]


class RateLimitMiddleware:
    """Checks each request and each WebSocket handshake. The arguments are those of the WSGI middleware.

    choose may be async, and must not block. The applications find the Result in scope["tokenring.result"].

    A slot is held until the response is complete or the application returns, also if the client has left.
    """

    def __init__(
        self, app: App, client: AsyncClient | StandIn, *, limit: Limits | None = None,
        choose: Callable[[Request], Check | Skip | Awaitable[Check | Skip]] | None = None, counts: Counts | None = None,
        trusted_proxies: str | Sequence[str] = (), client_ip_header: str = "X-Forwarded-For", denied: App | None = None,
    ) -> None:
        self._app, self._choose, self._denied = app, choose, denied
        self._mistake: Exception | None = None
        try:
            self._client = expect_client(client, AsyncClient)
            self._rule = Rule(limit, choose=choose, counts=counts)
            self._proxies = Proxies(trusted_proxies, client_ip_header)
        except (TypeError, ValueError, Error) as mistake:
            if not _is_built_lazily():
                raise
            self._mistake = mistake

    async def __call__(self, scope: Scope, receive: Receive, send: Send) -> None:
        if self._mistake:
            if scope["type"] == "lifespan":
                await receive()
                await send({"type": "lifespan.startup.failed", "message": f"tokenring.asgi.RateLimitMiddleware: {self._mistake}"})
            raise self._mistake
        if scope["type"] == "lifespan":
            return await self._app(scope, receive, closing_at_shutdown(self._client, send))
        if scope["type"] not in ("http", "websocket"):
            return await self._app(scope, receive, send)
        admissions = Admissions(scope, send)
        try:
            admission = await self._admit(scope)
        except Refusal as refusal:
            return await refuse(refusal, scope, send)
        if admission:
            admissions.add(admission)
            scope[RESULT] = admission.result
        if admission is None or admission.result.allowed:
            await admissions.run(self._app, scope, receive)
        elif self._denied and scope["type"] == "http":
            if self._denied is self._app:  # a soft limit serves the request
                admissions.verdict.refusal = None
            await self._denied(scope, receive, admissions.send)
        else:
            await refuse(denial(admission.result), scope, send)

    async def _admit(self, scope: Scope) -> AsyncAdmission | None:
        request = asgi_request(scope, self._proxies)
        check = self._choose(request) if self._choose else self._rule.check
        if inspect.isawaitable(check):
            check = await check
        return None if check is SKIP else await AsyncAdmission.of(self._client, self._rule, check, request.address, scope[VERDICT])


def _is_built_lazily() -> bool:
    """Whether Starlette builds the middleware for the lifespan. Servers take an exception there for a lack of support, and start."""
    frame = sys._getframe(2)
    return frame.f_code.co_name == "build_middleware_stack" and frame.f_back is not None and frame.f_back.f_code.co_name == "__call__"
