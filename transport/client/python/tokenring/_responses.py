"""Follows the response of an ASGI application, for the middleware and for FastAPI's dependencies."""

from __future__ import annotations

import asyncio
import sys
from collections.abc import Awaitable, Callable, Iterable, MutableMapping
from typing import Any

from ._abandoned import abandoned_threads
from ._async import AsyncClient
from ._errors import RateLimited
from ._guard import VERDICT, AsyncAdmission, Refusal, Verdict, asgi_verdict, denial, headers_to_add

# As in Starlette, so that its applications fit.
Scope = MutableMapping[str, Any]
Message = MutableMapping[str, Any]
Receive = Callable[[], Awaitable[Message]]
Send = Callable[[Message], Awaitable[None]]
App = Callable[[Scope, Receive, Send], Awaitable[None]]


class Admissions:
    """The checks of one request. It adds their headers to the response, refunds those that do not count, and releases their slots."""

    def __init__(self, scope: Scope, send: Send) -> None:
        self.verdict: Verdict = scope.setdefault(VERDICT, Verdict())
        self._send = send
        self._all: list[AsyncAdmission] = []  # the innermost comes first
        self._started = False

    def add(self, admission: AsyncAdmission) -> None:
        self._all.insert(0, admission)

    async def run(self, app: App, scope: Scope, receive: Receive) -> None:
        """Runs the application. Its slots are held until its response is complete or it has returned, also if the client has left."""
        outer = asgi_verdict.set(self.verdict)
        try:
            await app(scope, receive, self.send)
        except RateLimited as error:
            if self._started:
                raise
            await refuse(denial(error.result), scope, self.send)
        except BaseException as error:
            self._await_abandoned(error)
            if isinstance(error, Exception):
                await self._responded(500)
            raise
        finally:
            asgi_verdict.reset(outer)
            await self._release()

    async def send(self, message: Message) -> None:
        self._started = True
        if message["type"] == "http.response.start":
            self._await_abandoned(sys.exc_info()[1])  # a framework responds to an HTTPException while it handles that
            await self._responded(message["status"])
            headers = list(message.get("headers", ()))
            for admission in self._all:
                headers += _encode(headers_to_add(admission.result, ((name.decode("latin-1"), value.decode("latin-1")) for name, value in headers)))
            message = {**message, "headers": headers}
        elif message["type"] == "websocket.accept":
            await self._responded(101)
        elif message["type"].startswith("websocket.") and self.verdict.refusal:
            await self._responded(message.get("status", 403))
        elif message["type"] == "http.response.body" and not message.get("more_body"):
            await self._release()  # before the client can send its next request, and before background tasks run
        await self._send(message)

    def _await_abandoned(self, error: BaseException | None) -> None:
        if threads := error and abandoned_threads(error):
            for admission in self._all:
                admission.release_after(threads)  # the response to a timeout must not wait for them

    async def _responded(self, status: int) -> None:
        await _wait(admission.responded(status) for admission in self._all)

    async def _release(self) -> None:
        await _wait(admission.release_after([]) for admission in self._all)


async def _wait(tasks: Iterable[asyncio.Task[None] | None]) -> None:
    """Starts all tasks before it waits, since anyio cancels each await of a cancelled request."""
    if started := [task for task in tasks if task]:
        await asyncio.wait(started)


def _encode(headers: Iterable[tuple[str, str]]) -> list[tuple[bytes, bytes]]:
    return [(name.lower().encode("latin-1"), value.encode("latin-1")) for name, value in headers]


async def refuse(refusal: Refusal, scope: Scope, send: Send) -> None:
    if scope["type"] == "websocket":
        return await send({"type": "websocket.close", "code": 1013})  # "try again later"; the handshake gets a 403
    await send({"type": "http.response.start", "status": refusal.status, "headers": _encode(refusal.headers.items())})
    await send({"type": "http.response.body", "body": refusal.body})


def closing_at_shutdown(client: AsyncClient, send: Send) -> Send:
    """Wraps the `send` of a lifespan. The server would otherwise stop its event loop before the last releases have been sent."""
    async def send_after_closing(message: Message) -> None:
        if message["type"].startswith("lifespan.shutdown."):
            await asyncio.to_thread(client._runner.exit)  # uvicorn ends by its signal, so atexit does not run
            await client.aclose()
        await send(message)

    return send_after_closing
