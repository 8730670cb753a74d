"""The client for threads."""

from __future__ import annotations

import itertools
import os
import socket
import ssl
import threading
import time
from collections.abc import Callable, Sequence
from contextlib import AbstractContextManager, suppress

import httpx

from ._check import Call, Costs, Key, Keys, Limits, Result
from ._core import MAX_IN_FLIGHT, Core, Policy, deadline, renewal_interval
from ._errors import RateLimited
from ._nodes import Response, Send, Spawn, Steps, T


class _Deadline(dict[str, float]):
    """httpx times connecting, writing and reading separately. This gives each phase the time that is left."""

    def __init__(self, seconds: float) -> None:
        super().__init__(connect=seconds, read=seconds, write=seconds, pool=seconds)
        self.end = time.monotonic() + seconds

    def get(self, phase: str, default: object = None) -> float:
        return max(self.end - time.monotonic(), 0.001)


def _send_at_once(response: httpx.Response) -> None:
    """Turns off Nagle's algorithm, which older versions of httpx leave on: the body of each later request would wait for 40 ms."""
    if stream := response.extensions.get("network_stream"):
        with suppress(OSError):  # the connection has ended
            stream.get_extra_info("socket").setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)


class _Pool:
    """The connections of one process. Each request has a transport to itself, since a shared one slows down as it grows."""

    def __init__(self) -> None:
        self.pid = os.getpid()
        self.turns = {settles: threading.Semaphore(MAX_IN_FLIGHT) for settles in (False, True)}
        self.idle: list[httpx.HTTPTransport] = []


class Client:
    """A client of one cluster. Create it once: it keeps its connections, and is safe for threads and across a fork.

    urls are the HTTP ports of the nodes, or a load balancer. timeout bounds a call with all its failovers, in seconds. If no
    node responds, on_failure decides: "allow" and "deny" log an error and return a degraded result, and "raise" raises
    Unavailable. A wrong call always raises Refused or TypeError.
    """

    def __init__(
        self, urls: str | Sequence[str], *, token: str | None = None, timeout: float = 1.0, on_failure: Policy = "allow",
        ssl_context: ssl.SSLContext | None = None,
    ) -> None:
        self._core = Core(urls, token, timeout, on_failure, ssl_context)
        self._pool = _Pool()

    def __enter__(self) -> Client:
        return self

    def __exit__(self, *exc_info: object) -> None:
        self.close()

    def close(self) -> None:
        """Closes the idle connections."""
        pool, self._pool = self._pool, _Pool()
        for transport in pool.idle:
            transport.close()

    def check(
        self, limit: Limits, key: Keys, *, cost: Costs = 1, plan: str | None = None, anchor_day: int | None = None, dry_run: bool = False,
    ) -> Result:
        """Takes tokens from one limit, or from several: from all or from none. A denial is a result, not an exception.

        key and cost are one for all limits, or a list with one for each. A cost of 0 peeks. A dry run takes nothing.
        """
        return self._decide(Call(limit, key, cost, plan, anchor_day, dry_run=dry_run))

    def charge(self, limit: Limits, key: Keys, cost: Costs, *, plan: str | None = None, anchor_day: int | None = None) -> Result:
        """Counts tokens that are spent already, even beyond the limit. It is never sent twice."""
        return self._decide(Call(limit, key, cost, plan, anchor_day, charge=True))

    def refund(
        self, limit: Limits, key: Keys, cost: Costs = 1, *, plan: str | None = None, anchor_day: int | None = None, period: str | None = None,
    ) -> Result:
        """Returns tokens. With the period of the result that took them, a quota's next period is not credited. It is never sent twice."""
        return self._decide(Call(limit, key, cost, plan, anchor_day, refunds=True, period=period))

    def settle(self, estimate: Result, used: int, *, limit: str | None = None) -> Result | None:
        """Charges or refunds the difference between an allowed check and what was used. It returns None if nothing is due.

        limit names one of several. A degraded estimate is not refunded, since it may not have been counted.
        """
        call = self._core.settlement(estimate, used, limit)
        return self._decide(call) if call else None

    def wait(self, limit: str, key: Key, *, cost: int = 1, plan: str | None = None, timeout: float | None = None) -> Result:
        """Sleeps until the tokens of a rate are there. If that would take more than timeout seconds, it raises RateLimited at once."""
        call, end = Call(limit, key, cost, plan, None), deadline(timeout)
        denials = itertools.count(1)
        while True:
            result = self._decide(self._core.next_wait(call, end))
            time.sleep(self._core.pause(call, result, end, next(denials)))
            if result.allowed:
                return result

    def slot(
        self, limit: Limits, key: Keys, *, cost: Costs = 1, plan: str | None = None, anchor_day: int | None = None,
    ) -> AbstractContextManager[Result]:
        """Runs a check, and holds its slots while a `with` block runs. It raises RateLimited if the check is denied."""
        return _Slot(self, Call(limit, key, cost, plan, anchor_day))

    def renew(self, lease: str | None) -> bool:
        """Renews the lease of a check, and returns whether it was still valid. It raises Unavailable if no node responds."""
        return self._run(self._core.lease("PUT", lease))

    def release(self, lease: str | None) -> bool:
        """Releases the lease of a check, and returns whether it was still valid. It raises Unavailable if no node responds."""
        return self._run(self._core.lease("DELETE", lease))

    def _hold(self, call: Call) -> tuple[Result, Callable[[], None]]:
        """Runs a check, and renews its lease until the function is called, which may happen twice."""
        result = self._decide(call, held=True)
        if not result.lease:
            return result, lambda: None
        lease, ended = result.lease, threading.Event()

        def renew() -> None:
            while not ended.wait(renewal_interval(result)) and self._run(self._core.renew_held(lease)):
                pass

        def release() -> None:
            if not ended.is_set():
                ended.set()
                self._run(self._core.release_held(lease))

        threading.Thread(target=renew, name="tokenring-renew", daemon=True).start()
        return result, release

    def _own_pool(self) -> _Pool:
        if self._pool.pid != os.getpid():  # or parent and child would read each other's responses
            self._pool = _Pool()
        return self._pool

    def _decide(self, call: Call, held: bool = False) -> Result:
        outages = self._core.nodes.outages
        with self._own_pool().turns[call.settles]:
            return self._run(self._core.decide(call, outages, held))

    def _run(self, steps: Steps[T]) -> T:
        try:
            step = next(steps)
            while True:
                if isinstance(step, Spawn):
                    threading.Thread(target=self._run, args=(step.steps,), name="tokenring-probe", daemon=True).start()
                    step = next(steps)
                else:
                    outcome = self._send(step)
                    step = steps.send(outcome) if isinstance(outcome, Response) else steps.throw(outcome)
        except StopIteration as stop:
            value: T = stop.value
            return value

    def _send(self, step: Send) -> Response | Exception:
        pool, nodes = self._own_pool(), self._core.nodes
        try:
            transport = pool.idle.pop()
        except IndexError:
            transport = httpx.HTTPTransport(verify=nodes.tls, limits=nodes.limits)
        timeout, body = _Deadline(step.seconds), b""
        step.request.extensions = {"timeout": timeout}
        try:
            response = transport.handle_request(step.request)
            try:
                _send_at_once(response)
                for chunk in response.iter_raw():
                    if body and time.monotonic() > timeout.end:  # each read has the whole timeout
                        return httpx.ReadTimeout("")
                    body += chunk
            finally:
                response.close()
            return Response(response.status_code, response.headers, body)
        except (httpx.RequestError, OSError) as error:
            return error
        finally:
            if pool is self._pool:
                pool.idle.append(transport)
            else:
                transport.close()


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
