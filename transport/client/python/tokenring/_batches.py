"""The I/O of AsyncClient. The checks of one turn of the event loop share a request.

Each check keeps an exchange of its own, and so its timeout and its failover.
"""

from __future__ import annotations

import asyncio
import time
from collections.abc import Callable
from dataclasses import dataclass, replace
from typing import Literal

from ._http import FAILURES, READ_SIZE, Endpoint, Exchange, Message, Response
from ._steps import Await, IfLate, Steps, T, Timer

MAX_BODY = 1024  # bytes of a check that shares a request
MIN_TIMEOUT = 1  # seconds. A batch waits for its latest owner, which must not use up the time of the other checks
RETRY_AFTER = 60  # seconds without batches after one has failed, as at an older node behind a load balancer


class Uncancellable(asyncio.Task[T]):
    """A shield is no help when all tasks are cancelled, as at the end of asyncio.run. The client's timeout bounds this one."""

    def cancel(self, msg: object = None) -> bool:
        return False


@dataclass(slots=True)
class _Member:
    if_late: IfLate | None
    state: Literal["waiting", "late", "closed"] = "waiting"  # late: its caller has given up, but still reads the response
    woken: asyncio.Future[None] | None = None

    def wake(self) -> None:
        if self.woken and not self.woken.done():
            self.woken.set_result(None)


class Batches:
    """The requests of one event loop."""

    def __init__(self, loop: asyncio.AbstractEventLoop, spawn: Callable[[Steps[None], bool], object]) -> None:
        self.loop, self.spawn = loop, spawn  # its second argument says whether the steps are essential
        self.gathering: dict[tuple[Endpoint, str, bool], _Batch] = {}  # by the headers, and by whether it is essential
        self.members: dict[Exchange, _Member] = {}  # those without an outcome

    async def advance(self, step: Await) -> None:
        exchange = step.exchange
        if exchange.carrier is None:
            self.members[exchange] = _Member(step.if_late)
            self._batch_for(exchange, step.timer.timeout).add(exchange)
        while (member := self.members.get(exchange)) and (seconds := step.next_slice()):
            began = time.monotonic()
            member.woken = self.loop.create_future()
            alarm = self.loop.call_later(seconds, member.wake)
            try:
                await member.woken
            finally:
                alarm.cancel()
            step.timer.count_slice(began)

    def _batch_for(self, exchange: Exchange, timeout: float) -> _Batch:
        endpoint, message = exchange.endpoint, exchange.message
        essential = isinstance(asyncio.current_task(), Uncancellable)
        may_share = endpoint.takes_batches and timeout >= MIN_TIMEOUT and 0 < len(message.body) <= MAX_BODY
        if not may_share or not endpoint.passes_batches:
            has_company = may_share and len(self.members) > 1
            if has_company and time.monotonic() >= endpoint.next_probe_at:
                _suspend(endpoint)
                self.spawn(_prove(endpoint, message, timeout), False)
            return _Batch(self, essential)
        key = endpoint, message.headers, essential
        if key not in self.gathering:
            self.loop.call_soon(self._stop_gathering, key)  # just before the batch's task begins
            self.gathering[key] = _Batch(self, essential)
            endpoint.gathering = True
        return self.gathering[key]

    def _stop_gathering(self, key: tuple[Endpoint, str, bool]) -> None:
        del self.gathering[key]
        key[0].gathering = False

    def end(self, exchange: Exchange, outcome: Response | Exception | None) -> None:
        member = self.members.pop(exchange)
        exchange.outcome = outcome
        member.wake()
        is_orphan = member.state == "closed" and isinstance(outcome, Response)  # the others have kept the connection open
        if is_orphan and member.if_late:
            self.spawn(member.if_late(exchange), True)


class _Batch:
    """One request, and the task that has its socket. The socket must not be closed while the loop watches it."""

    def __init__(self, batches: Batches, essential: bool) -> None:
        self._batches, self._essential = batches, essential
        self._exchanges: list[Exchange] = []
        self._wire: Exchange | None = None
        # The loop's own factory could start the task at once, before it has exchanges.
        self._task: asyncio.Task[None] = (Uncancellable if essential else asyncio.Task)(self._send())
        self._task.add_done_callback(self._clean_up)

    def add(self, exchange: Exchange) -> None:
        exchange.carrier, exchange.sent = self, False
        self._exchanges.append(exchange)

    def give_up(self, exchange: Exchange, reads_on: bool) -> None:
        """The node drops a whole batch or nothing, so it is told only when all callers have given up."""
        if exchange not in self._exchanges:
            return
        self._batches.members[exchange].state = "late" if reads_on else "closed"
        if not exchange.sent:  # its caller may send it to another node
            self._exchanges.remove(exchange)
            self._batches.end(exchange, None)
        if self._wire is None:
            return
        states = {self._batches.members[one].state for one in self._exchanges}
        if states <= {"closed"}:
            self._cancel()
        elif "waiting" not in states:
            self._wire.stop_sending()
        elif not self._wire.sent:
            self._wire.message = self._message()

    def _cancel(self) -> None:
        if isinstance(self._task, Uncancellable):
            super(Uncancellable, self._task).cancel()
        else:
            self._task.cancel()

    async def _send(self) -> None:
        if not self._exchanges:
            return
        wire = self._wire = Exchange(self._exchanges[0].endpoint, self._message())
        try:
            await self._transfer(wire)
        except FAILURES as error:
            wire.fail(error)
        exchanges, self._exchanges = self._exchanges, []
        if isinstance(wire.outcome, Response):
            self._deliver(wire.endpoint, wire.outcome, exchanges)
            return
        if len(exchanges) > 1 and wire.sent:
            _suspend(wire.endpoint)
        for exchange in exchanges:
            self._batches.end(exchange, wire.outcome)

    async def _transfer(self, wire: Exchange) -> None:
        loop, connection = self._batches.loop, wire.connection
        if not connection.connected:
            await loop.sock_connect(connection.sock, (wire.endpoint.ip, wire.endpoint.port))
            connection.connected = True
        while wire.outcome is None:
            if data := wire.output():
                for exchange in self._exchanges:
                    exchange.sent = wire.sent
                await loop.sock_sendall(connection.sock, data)
            wire.receive(await loop.sock_recv(connection.sock, READ_SIZE))

    def _message(self) -> Message:
        first = self._exchanges[0].message
        return first if len(self._exchanges) == 1 else _batch_of(first, self._exchanges)

    def _deliver(self, endpoint: Endpoint, response: Response, exchanges: list[Exchange]) -> None:
        batches, results = self._batches, response.body.get("results")
        if len(exchanges) == 1:
            if "allowed" in response.body:
                endpoint.takes_batches = "headers" in response.body
            batches.end(exchanges[0], response)
        elif response.status == 200 and isinstance(results, list) and len(results) == len(exchanges):
            for exchange, result in zip(exchanges, results):
                batches.end(exchange, _response_of(result))
        else:
            for exchange in exchanges:
                self._fall_back(exchange, response)

    def _fall_back(self, exchange: Exchange, response: Response) -> None:
        """Sends a check alone if its batch was refused as a whole."""
        took_nothing = 300 <= response.status < 500
        _suspend(exchange.endpoint)
        if took_nothing and self._batches.members[exchange].state == "waiting":
            _Batch(self._batches, self._essential).add(exchange)
        else:
            self._batches.end(exchange, response)

    def _clean_up(self, task: asyncio.Task[None]) -> None:
        """Ends what a cancellation has left."""
        if self._wire:
            self._wire.close_socket()
        while self._exchanges:
            self._batches.end(self._exchanges.pop(), ConnectionError("the request was cancelled"))


def _batch_of(like: Message, exchanges: list[Exchange]) -> Message:
    checks = b",".join(exchange.message.body for exchange in exchanges)
    return replace(like, target=like.target.removesuffix("/check") + "/checks?prefer=each", body=b'{"checks":[%s]}' % checks)


def _prove(endpoint: Endpoint, like: Message, timeout: float) -> Steps[None]:
    """Sends an empty batch, which costs no check if a gateway passes only lone ones."""
    probe = Exchange(endpoint, _batch_of(like, []))
    try:
        yield Await(probe, Timer(timeout), timeout)
    finally:
        probe.close()
    endpoint.passes_batches = isinstance(probe.outcome, Response) and "results" in probe.outcome.body


def _suspend(endpoint: Endpoint) -> None:
    endpoint.passes_batches = False
    endpoint.next_probe_at = time.monotonic() + RETRY_AFTER


def _response_of(result: object) -> Response:
    """Returns the response for one result of a batch."""
    body = result if isinstance(result, dict) else {}
    error = body.get("error")
    if not isinstance(error, dict):
        return Response(200, (), body)
    return Response(500 if error.get("code") == "internal" else 400, (), body)
