"""The client for asyncio."""

from __future__ import annotations

import asyncio
import itertools
import ssl
from collections.abc import AsyncIterator, Awaitable, Callable, Coroutine, Sequence
from contextlib import asynccontextmanager

import httpx

from ._check import Call, Costs, Key, Keys, Limits, Result
from ._core import MAX_IN_FLIGHT, Core, Policy, deadline, renewal_interval
from ._errors import Error, RateLimited
from ._nodes import Response, Send, Spawn, Steps, T

GRACE = 0.05  # seconds to read a response that may have arrived while the event loop was blocked


class _Pool:
    """The connections of one event loop. Each request has a transport to itself, since a shared one slows down as it grows."""

    def __init__(self) -> None:
        self.turns = {settles: asyncio.Semaphore(MAX_IN_FLIGHT) for settles in (False, True)}
        self.idle: list[httpx.AsyncHTTPTransport] = []
        self.tasks: set[asyncio.Task[object]] = set()  # that aclose waits for; the loop would not keep them alive


class AsyncClient:
    """Client for asyncio: the arguments and methods are the same. It may be created before an event loop runs.

    Cancelling a task does not cancel its charge, refund or release.
    """

    def __init__(
        self, urls: str | Sequence[str], *, token: str | None = None, timeout: float = 1.0, on_failure: Policy = "allow",
        ssl_context: ssl.SSLContext | None = None,
    ) -> None:
        self._core = Core(urls, token, timeout, on_failure, ssl_context)
        self._pools: dict[asyncio.AbstractEventLoop, _Pool] = {}

    async def __aenter__(self) -> AsyncClient:
        return self

    async def __aexit__(self, *exc_info: object) -> None:
        await self.aclose()

    async def aclose(self) -> None:
        """Waits for the charges and releases in flight, and closes the idle connections."""
        pool = self._pool()
        while pool.tasks:
            await asyncio.wait(pool.tasks)
        while pool.idle:
            await pool.idle.pop().aclose()

    async def check(
        self, limit: Limits, key: Keys, *, cost: Costs = 1, plan: str | None = None, anchor_day: int | None = None, dry_run: bool = False,
    ) -> Result:
        """Takes tokens from one limit, or from several: from all or from none. A denial is a result, not an exception."""
        return await self._decide(Call(limit, key, cost, plan, anchor_day, dry_run=dry_run))

    async def charge(self, limit: Limits, key: Keys, cost: Costs, *, plan: str | None = None, anchor_day: int | None = None) -> Result:
        """Counts tokens that are spent already, even beyond the limit. It is never sent twice."""
        return await self._finish(self._decide(Call(limit, key, cost, plan, anchor_day, charge=True)))

    async def refund(
        self, limit: Limits, key: Keys, cost: Costs = 1, *, plan: str | None = None, anchor_day: int | None = None, period: str | None = None,
    ) -> Result:
        """Returns tokens. With the period of the result that took them, a quota's next period is not credited. It is never sent twice."""
        return await self._finish(self._decide(Call(limit, key, cost, plan, anchor_day, refunds=True, period=period)))

    async def settle(self, estimate: Result, used: int, *, limit: str | None = None) -> Result | None:
        """Charges or refunds the difference between an allowed check and what was used. It returns None if nothing is due."""
        call = self._core.settlement(estimate, used, limit)
        if call is None:
            return None
        return await self._finish(self._decide(call))

    async def wait(self, limit: str, key: Key, *, cost: int = 1, plan: str | None = None, timeout: float | None = None) -> Result:
        """Sleeps until the tokens of a rate are there. If that would take more than timeout seconds, it raises RateLimited at once."""
        call, end = Call(limit, key, cost, plan, None), deadline(timeout)
        denials = itertools.count(1)
        while True:
            result = await self._decide(self._core.next_wait(call, end))
            await asyncio.sleep(self._core.pause(call, result, end, next(denials)))
            if result.allowed:
                return result

    @asynccontextmanager
    async def slot(
        self, limit: Limits, key: Keys, *, cost: Costs = 1, plan: str | None = None, anchor_day: int | None = None,
    ) -> AsyncIterator[Result]:
        """Runs a check, and holds its slots while an `async with` block runs. It raises RateLimited if the check is denied."""
        result, release = await self._hold(Call(limit, key, cost, plan, anchor_day))
        if not result.allowed:
            raise RateLimited(result)
        try:
            yield result
        finally:
            await release()

    async def renew(self, lease: str | None) -> bool:
        """Renews the lease of a check, and returns whether it was still valid. It raises Unavailable if no node responds."""
        return await self._run(self._core.lease("PUT", lease))

    async def release(self, lease: str | None) -> bool:
        """Releases the lease of a check, and returns whether it was still valid. It raises Unavailable if no node responds."""
        return await self._finish(self._run(self._core.lease("DELETE", lease)))

    async def _hold(self, call: Call) -> tuple[Result, Callable[[], Awaitable[None]]]:
        """Runs a check, and renews its lease until the function is called, which may happen twice."""
        async def release_unused(result: Result) -> None:
            if result.lease:
                await self._run(self._core.release_held(result.lease))

        result = await self._finish(self._decide(call, held=True), release_unused)
        renewing = [asyncio.create_task(self._renew(result, result.lease))] if result.lease else []

        async def release() -> None:
            if renewing:
                renewing.pop().cancel()
                await self._finish(release_unused(result))

        return result, release

    async def _renew(self, result: Result, lease: str) -> None:
        await asyncio.sleep(renewal_interval(result))
        while await self._run(self._core.renew_held(lease)):
            await asyncio.sleep(renewal_interval(result))

    async def _finish(self, work: Coroutine[object, object, T], undo: Callable[[T], Awaitable[None]] | None = None) -> T:
        """Runs work to its end even if the caller is cancelled. Its result then goes to undo."""
        task = self._spawn(work)

        async def inherit() -> None:
            try:
                result = await task
            except Error as error:
                self._core.complain("an operation of a cancelled task failed", error)
            else:
                if undo:
                    await undo(result)

        try:
            return await asyncio.shield(task)
        except asyncio.CancelledError:
            if not task.cancelled():  # as it is when the loop ends
                self._spawn(inherit())
            raise

    def _spawn(self, work: Coroutine[object, object, T]) -> asyncio.Task[T]:
        task, tasks = asyncio.create_task(work), self._pool().tasks
        tasks.add(task)
        task.add_done_callback(tasks.discard)
        return task

    def _pool(self) -> _Pool:
        loop = asyncio.get_running_loop()
        pool = self._pools.get(loop)
        if pool is None:  # test clients and task queues start a new loop for each call
            pool = self._pools[loop] = _Pool()
            for other in list(self._pools):
                if other.is_closed():
                    self._pools.pop(other, None)
        return pool

    async def _decide(self, call: Call, held: bool = False) -> Result:
        outages = self._core.nodes.outages
        async with self._pool().turns[call.settles]:
            return await self._run(self._core.decide(call, outages, held))

    async def _run(self, steps: Steps[T]) -> T:
        try:
            step = next(steps)
            while True:
                if isinstance(step, Spawn):
                    self._spawn(self._run(step.steps))
                    step = next(steps)
                else:
                    outcome = await self._send(step)
                    step = steps.send(outcome) if isinstance(outcome, Response) else steps.throw(outcome)
        except StopIteration as stop:
            value: T = stop.value
            return value

    async def _send(self, step: Send) -> Response | Exception:
        loop, abandoned = asyncio.get_running_loop(), False

        async def trace(event: str, info: object) -> None:
            # anyio can swallow a cancellation while it connects. A second one could interrupt the closing of the connection.
            if abandoned and event == "http11.send_request_headers.started":
                raise asyncio.CancelledError

        step.request.extensions = {"timeout": {"connect": step.seconds * 0.9}, "trace": trace}  # that timeout leaves no doubt
        task, end = self._spawn(self._exchange(step.request)), loop.time() + step.seconds
        try:
            await asyncio.wait([task], timeout=step.seconds)
            if not task.done() and loop.time() > end + GRACE:
                await asyncio.wait([task], timeout=GRACE)
            return task.result() if task.done() else httpx.ReadTimeout("")
        finally:
            abandoned = task.cancel()

    async def _exchange(self, request: httpx.Request) -> Response | Exception:
        pool, nodes = self._pool(), self._core.nodes
        transport = pool.idle.pop() if pool.idle else httpx.AsyncHTTPTransport(verify=nodes.tls, limits=nodes.limits)
        outcome: Response | Exception
        try:
            response = await transport.handle_async_request(request)
            outcome = Response(response.status_code, response.headers, await response.aread())
        except Exception as error:  # older versions of httpx pass on those of ssl and anyio
            outcome = error
        except BaseException:
            await transport.aclose()  # a cancelled request can leave its connection in any state
            raise
        pool.idle.append(transport)
        return outcome
