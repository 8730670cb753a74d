"""Gets the response of a node to a call, or raises Unavailable. It knows which requests may be repeated."""

from __future__ import annotations

import dataclasses
import math
import time
from collections.abc import Callable, Iterable, Iterator, Sequence
from typing import cast
from urllib.parse import quote

from ._attempts import Attempts, Request
from ._backlog import Backlog
from ._check import Call, Decision, Result, result_of
from ._denials import Denials
from ._errors import Complaints, Refused, Unavailable
from ._http import Exchange, Response
from ._nodes import Node, Nodes
from ._queue import MAX_CHECKS, MAX_SETTLEMENTS, Queue
from ._settings import Settings
from ._steps import SHORTEST_SLICE, Await, IfLate, Sleep, Spawn, Steps, TakeTurn, Timer

_HEADERS = {name.lower().encode(): name for name in (
    "RateLimit", "RateLimit-Policy", "Retry-After", "X-RateLimit-Limit", "X-RateLimit-Remaining", "X-RateLimit-Reset",
    "X-RateLimit-Degraded", "X-RateLimit-Shadow-Denied",
)}  # not X-RateLimit-Lease, with which a client could release its own slot


class Sender:
    def __init__(self, settings: Settings) -> None:
        self._settings = settings
        self.nodes = self._new_nodes()
        self._queues = {False: Queue(MAX_CHECKS), True: Queue(MAX_SETTLEMENTS)}  # by Call.settles
        self.backlog = Backlog()
        self.denials = Denials()
        self.complain = Complaints()

    def forked(self) -> Sender:
        return Sender(self._settings)

    def _new_nodes(self) -> Nodes:
        return Nodes(self._settings.urls, self._settings.timeout, self._settings.tls, self._resume_backlog)

    def _resume_backlog(self) -> Iterator[Spawn]:
        return self.backlog.resume(self.nodes.breaker)

    def keep(self, send: Callable[[], Steps[bool]], loss: str, charged: Sequence[str] = ()) -> Iterator[Spawn]:
        """Sends a charge, a refund or a release as soon as a node responds."""
        self.backlog.add(send, loss, charged)
        return self.backlog.watch(self._resume_backlog)

    def reachable(self) -> Steps[bool]:
        return not self.nodes.breaker.is_open and (yield from self.nodes.any_responds())

    def disconnect(self) -> None:
        """Ends the probes and closes the idle connections. A later call starts anew."""
        nodes, self.nodes = self.nodes, self._new_nodes()
        nodes.close()

    def in_turn(self, call: Call, held: bool = False, if_late: IfLate | None = None, learns_degraded: bool = True) -> Steps[Result]:
        """Sends a call when its turn has come.

        With held, a node releases the slot if the client has given up. if_late undoes what the node has applied nevertheless.
        Without learns_degraded, a degraded response is not remembered.
        """
        self.nodes.breaker.admit()
        queue, timer = self._queues[call.settles], Timer(self._settings.timeout)
        turn, joined_at = TakeTurn("settlements" if call.settles else "checks"), queue.join(timer)
        try:
            yield turn
            queue.begin_turn(timer, joined_at)
            sent = time.monotonic()
            result = yield from self.send(call, self._request(call, held, if_late), timer)
        finally:
            queue.leave(timer)
            turn.end()
        if learns_degraded or not result.degraded:
            self.denials.learn(call, result, sent)
        return result

    def _request(self, call: Call, held: bool, if_late: IfLate | None) -> Request:
        # A client that fails closed refuses the request if its check is late, so that check must not count.
        drops = if_late is not None and self._settings.on_failure != "allow"
        prefer = "details, inline-headers" + (", release-on-close" if held else "") + (", drop-on-close" if drops else "")
        return Request("POST", "/v1/check", f"{self._settings.headers}Prefer: {prefer}\r\n", call.fields(), if_late, drops)

    def send(self, call: Call, request: Request, timer: Timer) -> Steps[Result]:
        """Repeats a request only if that cannot count twice, or if refill makes up for it."""
        attempts = Attempts(self.nodes, timer)
        yield from attempts.begin()
        if not call.changes:
            try:
                return _result((yield from attempts.repeat(request)))
            except Unavailable as error:
                raise Unavailable(str(error), error.in_doubt and call.pauses) from None
        while not attempts.exhausted():
            lost = attempts.lost
            if reply := (yield from attempts.send(request)):
                return _result(reply)
            if attempts.lost == lost:
                continue
            if call.settles:
                break
            # The take is in doubt. A dry run finds out whether it would be denied, and whether its limits allow a repeat.
            dry_run = dataclasses.replace(request, fields=call.fields() | {"dry_run": True}, if_late=None)
            try:
                trial = _result((yield from attempts.repeat(dry_run)))
            except Refused:  # by a node that is too old for dry runs
                break
            repeatable = trial._body.get("repeatable")
            if not trial.allowed:
                trial.degraded |= not repeatable  # the lost take may have got the last tokens, and counts then
                return trial
            if not repeatable:
                break
        raise (yield from attempts.failure())

    def lease(self, method: str, lease: str) -> Steps[bool]:
        """Renews (PUT) or releases (DELETE) a lease, and returns whether it was still valid.

        The wait for its turn does not count against the timeout, since a renewal that is turned away could cost a running job its slot.
        """
        self.nodes.breaker.admit()
        turn = TakeTurn("leases")
        try:
            yield turn
            attempts = Attempts(self.nodes, Timer(self._settings.timeout))
            yield from attempts.begin()
            yield from attempts.repeat(Request(method, _path_of(lease), self._settings.headers))
        except Refused as error:
            if error.code != "not_found":
                raise
            return method == "DELETE" and attempts.lost > 0  # the lost request has released it
        finally:
            turn.end()
        return True

    def bind(self, leases: Iterable[str], is_held: Callable[[str], bool]) -> Steps[None]:
        """Sends each node a renewal that it leaves open for a while. If that connection ends meanwhile, the node releases the lease."""
        timer = Timer(self._settings.timeout / 4)
        headers = self._settings.headers + "Prefer: release-on-close\r\n"

        def repeat(node: Node, lease: str, exchange: Exchange) -> Steps[None]:
            while is_held(lease):
                waited = Timer(self._settings.timeout)
                yield Await(exchange, waited, math.inf)  # giving up would release the lease
                yield Sleep(max(1 - waited.spent, 0))  # an older node responds at once
                exchange = node.request("PUT", _path_of(lease), headers)

        nodes = yield from self.nodes.in_turn(timer)
        renewals = [(node, lease, node.request("PUT", _path_of(lease), headers)) for lease in leases for node in nodes]
        while timer.left > 0 and (unsent := [exchange for *_, exchange in renewals if not exchange.sent and exchange.outcome is None]):
            for exchange in unsent:
                yield Await(exchange, timer, timer.spent + SHORTEST_SLICE)
        for renewal in renewals:
            yield Spawn(repeat(*renewal))


def _path_of(lease: str) -> str:
    return "/v1/leases/" + quote(lease, safe="")


def _result(response: Response) -> Result:
    decision = cast(Decision, response.body)
    headers = decision.get("headers")
    if headers is None:  # from an older node
        headers = {_HEADERS[name]: value.decode("latin-1") for name, value in response.headers if name in _HEADERS}
    return result_of(decision, headers)
