"""The client for asyncio."""

from __future__ import annotations

import asyncio
import ssl
from collections.abc import AsyncIterator, Awaitable, Callable, Coroutine, Sequence
from contextlib import asynccontextmanager

from ._batches import Batches, Uncancellable
from ._check import Call, Costs, Key, Keys, Limits, Result
from ._errors import Error, RateLimited
from ._hooks import Choose, EventHooks, Hooks
from ._leases import renewal_interval
from ._pauses import Length, pause_call
from ._queue import MAX_IN_FLIGHT
from ._settings import Policy, Settings
from ._steps import LANES, Await, Sleep, Spawn, Steps, T
from ._threads import ClientBase
from ._turns import Turns
from ._wait import Waiter


class _Loop:
    """What a client keeps for one event loop. The loop would not keep the tasks alive."""

    def __init__(self, batches: Batches) -> None:
        self.turns = {lane: asyncio.Semaphore(MAX_IN_FLIGHT) for lane in LANES}
        self.essential: set[asyncio.Task[object]] = set()  # aclose waits for these, and cancels the others
        self.background: set[asyncio.Task[object]] = set()
        self.batches = batches
        self.waiters = Turns()  # one whose loop has stopped must not hold up those of other loops

    async def drain(self) -> None:
        while self.essential:
            await asyncio.wait(self.essential)


class AsyncClient(ClientBase):
    """Client for asyncio: the arguments and methods are the same. It may be created before an event loop runs.

    Cancelling a task does not cancel its charge, refund, pause or release.
    """

    def __init__(
        self, urls: str | Sequence[str], *, token: str | None = None, timeout: float = 1.0, on_failure: Policy = "allow",
        ssl_context: ssl.SSLContext | None = None,
    ) -> None:
        super().__init__(Settings(urls, token, timeout, on_failure, ssl_context))
        self._loops: dict[asyncio.AbstractEventLoop, _Loop] = {}

    async def __aenter__(self) -> AsyncClient:
        return self

    async def __aexit__(self, *exc_info: object) -> None:
        await self.aclose()

    async def aclose(self) -> None:
        """Waits for the charges and releases in flight, and then does what Client.close does."""
        state = self._loop()
        await state.drain()
        try:
            await asyncio.to_thread(self._runner.close)
        except RuntimeError:  # the interpreter is exiting, and starts no thread
            self._runner.close()
        await state.drain()  # tasks that were cancelled just before have begun their releases meanwhile
        for task in state.background:
            task.cancel()
        if state.background:
            await asyncio.wait(state.background)

    async def check(
        self, limit: Limits, key: Keys, *, cost: Costs = 1, plan: str | None = None, anchor_day: int | None = None, dry_run: bool = False,
    ) -> Result:
        """Takes tokens from one limit, or from several: from all or from none. A denial is a result, not an exception."""
        return await self._run(self._core.check(Call(limit, key, cost, plan, anchor_day, dry_run=dry_run)))

    async def charge(self, limit: Limits, key: Keys, cost: Costs, *, plan: str | None = None, anchor_day: int | None = None) -> Result:
        """Counts tokens that are spent already, even beyond the limit. It is never sent twice."""
        return await self._finish(self._run(self._core.settlements.send(Call(limit, key, cost, plan, anchor_day, charge=True))))

    async def refund(
        self, limit: Limits, key: Keys, cost: Costs = 1, *, plan: str | None = None, anchor_day: int | None = None, period: str | None = None,
    ) -> Result:
        """Returns tokens. With the period of the result that took them, a quota's next period is not credited. It is never sent twice."""
        call = Call(limit, key, cost, plan, anchor_day, refunds=True, period=period)
        return await self._finish(self._run(self._core.settlements.send(call)))

    async def settle(self, estimate: Result, used: int, *, limit: str | None = None) -> Result | None:
        """Charges or refunds the difference between an allowed check and what was used. It returns None if nothing is due."""
        return await self._finish(self._run(self._core.settlements.settle(estimate, used, limit)))

    async def wait(self, limit: Limits, key: Keys, *, cost: Costs = 1, plan: str | None = None, timeout: float | None = None) -> Result:
        """Sleeps until the tokens of a rate, or of several colocated rates, are there. See Client.wait."""
        return await self._run(Waiter(self._core, self._loop().waiters, Call(limit, key, cost, plan, None), timeout).wait())

    async def pause(self, limit: Limits, key: Keys, duration: Length, *, plan: str | None = None, anchor_day: int | None = None) -> Result:
        """Pauses a key for all callers, for some seconds or as the headers of a 429 say. See Client.pause."""
        return await self._finish(self._run(self._core.pause(pause_call(limit, key, duration, plan, anchor_day))))

    def event_hooks(
        self, limit: Limits | None = None, key: Key | None = None, *, choose: Choose | None = None, timeout: float | None = None,
    ) -> EventHooks:
        """Returns event_hooks for an AsyncClient of httpx or httpx2, which call wait() before each request. See Client.event_hooks."""
        hooks = Hooks(limit, key, choose, timeout)
        return {
            "request": [lambda request: self._run(hooks.before(self._core, self._loop().waiters, request))],
            "response": [lambda response: self._finish(self._run(hooks.after(self._core, response)))],
        }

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
        return await self._run(self._core.leases.send("PUT", lease))

    async def release(self, lease: str | None) -> bool:
        """Releases the lease of a check, and returns whether it was still valid. It raises Unavailable if no node responds."""
        return await self._finish(self._run(self._core.leases.send("DELETE", lease)))

    async def _hold(self, call: Call) -> tuple[Result, Callable[[], Awaitable[None]]]:
        """Runs a check, and renews its lease until the function is called, which may happen twice."""
        async def release_unused(result: Result) -> None:
            if result.lease:
                await self._run(self._core.leases.release_held(result.lease))

        result = await self._finish(self._run(self._core.check(call, held=True)), release_unused)
        renewing = [asyncio.create_task(self._renew(result, result.lease))] if result.lease else []

        async def release() -> None:
            if renewing:
                renewing.pop().cancel()
                await self._finish(release_unused(result))

        return result, release

    async def _renew(self, result: Result, lease: str) -> None:
        await asyncio.sleep(renewal_interval(result))
        while await self._run(self._core.leases.renew_held(lease)):
            await asyncio.sleep(renewal_interval(result))

    async def _finish(self, work: Coroutine[object, object, T], undo: Callable[[T], Awaitable[None]] | None = None) -> T:
        """Runs work to its end even if the caller is cancelled. Its result then goes to undo."""
        task = self._spawn(work) if undo else self._track(Uncancellable(work))

        async def inherit() -> None:
            try:
                result = await task
            except Error as error:
                self._core.sender.complain("an operation of a cancelled task failed", error)
            else:
                if undo:
                    await undo(result)

        try:
            return await asyncio.shield(task)
        except asyncio.CancelledError:
            if not task.cancelled():  # as it is when the loop ends
                self._spawn(inherit())
            raise

    def _spawn(self, work: Coroutine[object, object, T], essential: bool = True) -> asyncio.Task[T]:
        return self._track(asyncio.create_task(work), essential)

    def _track(self, task: asyncio.Task[T], essential: bool = True) -> asyncio.Task[T]:
        state = self._loop()
        tasks = state.essential if essential else state.background
        tasks.add(task)
        task.add_done_callback(tasks.discard)
        return task

    def _loop(self) -> _Loop:
        loop = asyncio.get_running_loop()
        state = self._loops.get(loop)
        if state is None:  # test clients and task queues start a new loop for each call
            state = self._loops[loop] = _Loop(Batches(loop, lambda steps, essential: self._spawn(self._run(steps), essential)))
            for other in list(self._loops):
                if other.is_closed():
                    self._loops.pop(other, None)
        return state

    async def _run(self, steps: Steps[T]) -> T:
        try:
            while True:
                step = next(steps)
                if isinstance(step, Await):
                    await self._loop().batches.advance(step)
                elif isinstance(step, Sleep) and step.until:
                    await asyncio.wait([asyncio.wrap_future(step.until)], timeout=step.seconds)
                elif isinstance(step, Sleep):
                    await asyncio.sleep(step.seconds)
                elif isinstance(step, Spawn) and step.resumes:
                    self._spawn(self._run(step.steps), step.essential)
                elif isinstance(step, Spawn):
                    self._runner.spawn(step)
                else:
                    turns = self._loop().turns[step.lane]
                    await turns.acquire()
                    step.end = turns.release
        except StopIteration as stop:
            value: T = stop.value
            return value
        finally:
            steps.close()
