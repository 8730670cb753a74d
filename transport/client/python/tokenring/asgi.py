"""Middleware for FastAPI, Starlette and other ASGI applications."""

from __future__ import annotations

import asyncio
import inspect
from collections.abc import Awaitable, Callable, Iterable, MutableMapping, Sequence
from functools import partial
from typing import Any

from ._async import AsyncClient
from ._check import Check, Limits, Result
from ._errors import Error
from ._guard import LISTS, RESULT, SKIP, Guard, Refusal, Request, Skip, delay, denial

__all__ = ["RateLimitMiddleware"]

# As in Starlette, so that its applications fit.
Scope = MutableMapping[str, Any]
Message = MutableMapping[str, Any]
Receive = Callable[[], Awaitable[Message]]
Send = Callable[[Message], Awaitable[None]]
App = Callable[[Scope, Receive, Send], Awaitable[None]]
Release = Callable[[], Awaitable[None]]


class RateLimitMiddleware:
    """Checks each request and each WebSocket handshake. The arguments are those of the WSGI middleware.

    choose may be async, and must not block. The applications find the Result in scope["tokenring.result"].

    A slot is held until the response ends or the client leaves.
    """

    def __init__(
        self, app: App, client: AsyncClient, *, limit: Limits | None = None,
        choose: Callable[[Request], Check | Skip | Awaitable[Check | Skip]] | None = None,
        trusted_proxies: str | Sequence[str] = (), client_ip_header: str = "X-Forwarded-For", denied: App | None = None,
    ) -> None:
        if not isinstance(client, AsyncClient):
            raise TypeError(f"client: expected a tokenring.AsyncClient, not {type(client).__name__}")
        self._app, self._client, self._choose, self._denied = app, client, choose, denied
        self._guard = Guard(client._core, limit, choose is not None, trusted_proxies, client_ip_header)

    async def __call__(self, scope: Scope, receive: Receive, send: Send) -> None:
        if scope["type"] not in ("http", "websocket"):
            return await self._app(scope, receive, send)
        request = self._request(scope)
        check = self._choose(request) if self._choose else self._guard.default
        if inspect.isawaitable(check):
            check = await check
        if check is SKIP:
            return await self._app(scope, receive, send)
        result, release = await self._check(request, check)
        if isinstance(result, Refusal):
            return await _refuse(result, scope, receive, send)
        scope[RESULT], extra = result, _encode(result.headers.items())

        async def send_with_headers(message: Message) -> None:
            if message["type"] == "http.response.start":
                headers = list(message.get("headers", ()))
                own = {name.decode("latin-1").lower() for name, _ in headers} - LISTS
                message = {**message, "headers": headers + [header for header in extra if header[0].decode() not in own]}
            await send(message)

        if not result.allowed:
            denied = self._denied if scope["type"] == "http" else None
            await (denied or partial(_refuse, denial(result)))(scope, receive, send_with_headers)
        elif result.lease and release:
            await self._run_held(scope, receive, send_with_headers, release)
        else:
            await self._app(scope, receive, send_with_headers)

    def _request(self, scope: Scope) -> Request:
        headers: dict[str, str] = {}
        for raw_name, raw_value in scope.get("headers", ()):
            name, value = raw_name.decode("latin-1").lower(), raw_value.decode("latin-1")
            headers[name] = f"{headers[name]},{value}" if name in headers else value  # as in WSGI
        # A client that resets its connection has no address either, and must not pass for a proxy on a Unix socket.
        client, server = scope.get("client"), scope.get("server")
        peer = client[0] if client else "unknown" if server and server[1] else ""
        return self._guard.request(scope.get("method", "GET"), scope["path"], headers, peer or "", scope)

    async def _check(self, request: Request, check: object) -> tuple[Result | Refusal, Release | None]:
        try:
            call = self._guard.call(request, check)
            self._guard.pending.add(call)
            try:
                result, release = await self._client._hold(call)
            finally:
                self._guard.pending.discard(call)
        except Error as error:
            return self._guard.unchecked(error), None
        if seconds := delay(call, result):
            await asyncio.sleep(seconds)
        return result, release

    async def _run_held(self, scope: Scope, receive: Receive, send: Send, release: Release) -> None:
        """Runs the application. Only `receive` shows that the client has left, so a task reads ahead of the application."""
        ahead: asyncio.Queue[Message | Exception] = asyncio.Queue(1)

        async def watch() -> None:
            last: Message | Exception
            try:
                while not (last := await receive())["type"].endswith(".disconnect"):
                    await ahead.put(last)
            except Exception as error:
                last = error
            await release()
            while True:
                await ahead.put(last)

        async def receive_ahead() -> Message:
            if isinstance(message := await ahead.get(), Exception):
                raise message
            return message

        async def send_and_release(message: Message) -> None:
            await send(message)
            if message["type"] == "http.response.body" and not message.get("more_body"):
                await release()  # before background tasks run

        watching = asyncio.create_task(watch())
        try:
            await self._app(scope, receive_ahead, send_and_release)
        finally:
            watching.cancel()
            await release()


def _encode(headers: Iterable[tuple[str, str]]) -> list[tuple[bytes, bytes]]:
    return [(name.lower().encode(), value.encode("latin-1")) for name, value in headers]


async def _refuse(refusal: Refusal, scope: Scope, receive: Receive, send: Send) -> None:
    if scope["type"] == "websocket":
        return await send({"type": "websocket.close", "code": 1013})  # "try again later"; the handshake gets a 403
    headers, body = refusal.render()
    await send({"type": "http.response.start", "status": refusal.status, "headers": _encode(headers)})
    await send({"type": "http.response.body", "body": body})
