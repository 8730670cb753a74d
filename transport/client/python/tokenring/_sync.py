"""The client for threads."""

from __future__ import annotations

import ssl
import threading
from collections.abc import Callable, Sequence
from contextlib import AbstractContextManager, suppress

from ._check import Call, Costs, Key, Keys, Limits, Result
from ._errors import RateLimited
from ._hooks import Choose, EventHooks, Hooks
from ._leases import renewal_interval
from ._pauses import Length, pause_call
from ._settings import Policy, Settings
from ._steps import Steps, T
from ._threads import ClientBase
from ._wait import Waiter


class Client(ClientBase):
    """A client of one cluster. Create it once: it keeps its connections, and is safe for threads and across a fork.

    urls are the HTTP ports of the nodes, or a load balancer. timeout bounds a call with all its failovers, in seconds. If no
    node responds, on_failure decides: "allow" and "deny" log an error and return a degraded result, and "raise" raises
    Unavailable. A wrong call always raises Refused or TypeError.
    """

    def __init__(
        self, urls: str | Sequence[str], *, token: str | None = None, timeout: float = 1.0, on_failure: Policy = "allow",
        ssl_context: ssl.SSLContext | None = None,
    ) -> None:
        super().__init__(Settings(urls, token, timeout, on_failure, ssl_context))

    def __enter__(self) -> Client:
        return self

    def __exit__(self, *exc_info: object) -> None:
        self.close()

    def close(self) -> None:
        """Sends or logs what an outage has held back, and closes the idle connections. The client stays usable.

        A block that is still running keeps its slot, until it or the process ends.
        """
        self._runner.close()

    def check(
        self, limit: Limits, key: Keys, *, cost: Costs = 1, plan: str | None = None, anchor_day: int | None = None, dry_run: bool = False,
    ) -> Result:
        """Takes tokens from one limit, or from several: from all or from none. A denial is a result, not an exception.

        key and cost are one for all limits, or a list with one for each. A cost of 0 peeks. A dry run takes nothing.
        """
        return self._run(self._core.check(Call(limit, key, cost, plan, anchor_day, dry_run=dry_run)))

    def charge(self, limit: Limits, key: Keys, cost: Costs, *, plan: str | None = None, anchor_day: int | None = None) -> Result:
        """Counts tokens that are spent already, even beyond the limit. It is never sent twice."""
        return self._finish(self._core.settlements.send(Call(limit, key, cost, plan, anchor_day, charge=True)))

    def refund(
        self, limit: Limits, key: Keys, cost: Costs = 1, *, plan: str | None = None, anchor_day: int | None = None, period: str | None = None,
    ) -> Result:
        """Returns tokens. With the period of the result that took them, a quota's next period is not credited. It is never sent twice."""
        return self._finish(self._core.settlements.send(Call(limit, key, cost, plan, anchor_day, refunds=True, period=period)))

    def settle(self, estimate: Result, used: int, *, limit: str | None = None) -> Result | None:
        """Charges or refunds the difference between an allowed check and what was used. It returns None if nothing is due.

        limit names one of several. A degraded estimate is refunded only if it has a period, which says that it has counted.
        """
        return self._finish(self._core.settlements.settle(estimate, used, limit))

    def wait(self, limit: Limits, key: Keys, *, cost: Costs = 1, plan: str | None = None, timeout: float | None = None) -> Result:
        """Sleeps until the tokens of a rate are there. If that would take more than timeout seconds, it raises RateLimited at once.

        Several rates need colocate_with and one key, and get one start time. If the key is paused meanwhile, the call reserves again. To
        find that out, a call that sleeps for more than 250 ms on a limit with max_pause peeks shortly before its start.
        """
        return self._run(Waiter(self._core, self._runner.waiters, Call(limit, key, cost, plan, None), timeout).wait())

    def pause(self, limit: Limits, key: Keys, duration: Length, *, plan: str | None = None, anchor_day: int | None = None) -> Result:
        """Pauses a key for all callers, as after a vendor's 429. It takes nothing, and a repeat is harmless.

        duration is in seconds, or the response's headers, or the text of Retry-After. Of the headers, retry-after-ms counts, or else
        Retry-After, as seconds or as a date. If neither is usable, the pause lasts one second. The limit's max_pause caps it, and of
        several limits those that have one are paused.

        If the key's owner does not respond, this client pauses itself for up to 10 minutes, and the result is degraded. Its checks of
        the key repeat the pause until the owner has it. With on_failure="raise", it also raises Unavailable if no node responds.
        """
        return self._run(self._core.pause(pause_call(limit, key, duration, plan, anchor_day)))

    def event_hooks(
        self, limit: Limits | None = None, key: Key | None = None, *, choose: Choose | None = None, timeout: float | None = None,
    ) -> EventHooks:
        """Returns event_hooks for a Client of httpx or httpx2, which call wait() before each request. The default key is the URL's host.

        If a limit has max_pause, a 429 pauses the key, as does a 503 that names a time. In place of limit and key, choose gets the
        request, and returns a Check or SKIP. response.extensions["tokenring.result"] is the result of the wait, for settle().
        """
        hooks = Hooks(limit, key, choose, timeout)
        return {
            "request": [lambda request: self._run(hooks.before(self._core, self._runner.waiters, request))],
            "response": [lambda response: self._run(hooks.after(self._core, response))],
        }

    def slot(
        self, limit: Limits, key: Keys, *, cost: Costs = 1, plan: str | None = None, anchor_day: int | None = None,
    ) -> AbstractContextManager[Result]:
        """Runs a check, and holds its slots while a `with` block runs. It raises RateLimited if the check is denied."""
        return _Slot(self, Call(limit, key, cost, plan, anchor_day))

    def renew(self, lease: str | None) -> bool:
        """Renews the lease of a check, and returns whether it was still valid. It raises Unavailable if no node responds."""
        return self._run(self._core.leases.send("PUT", lease))

    def release(self, lease: str | None) -> bool:
        """Releases the lease of a check, and returns whether it was still valid. It raises Unavailable if no node responds."""
        return self._finish(self._core.leases.send("DELETE", lease))

    def _hold(self, call: Call) -> tuple[Result, Callable[[], None]]:
        """Runs a check, and renews its lease until the function is called, which may happen twice."""
        leases = self._core.leases
        result = self._run(self._core.check(call, held=True))
        if not result.lease:
            return result, lambda: None
        lease, ended = result.lease, threading.Event()

        def renew() -> None:
            while not ended.wait(renewal_interval(result)) and self._run(leases.renew_held(lease)):
                pass

        def release() -> None:
            ended.set()
            self._finish(self._core.leases.release_held(lease))

        with suppress(RuntimeError):  # the interpreter is exiting
            threading.Thread(target=renew, name="tokenring-renew", daemon=True).start()
        return result, release

    def _run(self, steps: Steps[T]) -> T:
        return self._runner.run(steps)

    def _finish(self, steps: Steps[T]) -> T:
        return self._runner.run(steps, essential=True)


class _Slot(AbstractContextManager[Result]):
    """Unlike a contextmanager it is no decorator, which would hold nothing while an async function or a generator runs."""

    def __init__(self, client: Client, call: Call) -> None:
        self._client, self._call = client, call
        self._releases: list[Callable[[], None]] = []

    def __enter__(self) -> Result:
        result, release = self._client._hold(self._call)
        if not result.allowed:
            raise RateLimited(result)
        self._releases.append(release)
        return result

    def __exit__(self, *exc_info: object) -> None:
        self._releases.pop()()
