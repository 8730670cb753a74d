"""What the sync and the async client share: their state, and the decision about a check.

    Client, AsyncClient ── carry out Steps ──> Core ──> Settlements, Leases ──> Sender ──> Attempts ──> Nodes
    I/O and waiting                            policy                           queue      failover     health, breaker

wait() runs the steps of a Waiter, which checks through Core. Turns orders the waiters after a denial, and Pacer delays them in an outage.
"""

from __future__ import annotations

import time
from functools import partial
from typing import cast

from ._cancellations import Cancellations
from ._check import Call, Decision, Result, result_of
from ._errors import Refused, Unavailable
from ._http import Exchange, Response
from ._leases import Leases
from ._pacer import Pacer
from ._pauses import Pauses
from ._queue import QueueFull, QueueSlow
from ._sender import Sender
from ._settings import Settings
from ._settlements import Settlements
from ._steps import Await, Sleep, Spawn, Steps, Timer

LATE_WAIT = 60  # seconds for which a late response is still read
MAX_LATE = 256  # late responses that are awaited at once


class Core:
    """The state of a client in one process."""

    def __init__(self, settings: Settings, sender: Sender) -> None:
        self.settings, self.sender = settings, sender
        self.settlements = Settlements(sender, settings.on_failure)
        self.leases = Leases(sender)
        self.pacer = Pacer()
        self.cancellations = Cancellations()
        self._late: set[Exchange] = set()

    @property
    def pauses(self) -> Pauses:
        return self.sender.denials.pauses

    def forked(self) -> Core:
        return Core(self.settings, self.sender.forked())

    def check(self, call: Call, held: bool = False) -> Steps[Result]:
        """With held, the client looks after the lease."""
        if (yield from self._stays_held(call)) and (paused := self.pauses.denial(call)) is not None:
            return paused
        retracts = (held or self.settings.on_failure != "allow") and call.changes
        try:
            result = yield from self.sender.in_turn(call, held, partial(self._undo_if_late, call) if retracts else None)
        except Unavailable as error:
            return self._fall_back(call, error)
        call.note_takes(result, delivered=True)
        if held:
            self.leases.hold(call, result)
        return result

    def _fall_back(self, call: Call, error: Unavailable) -> Result:
        """Decides a check that no node has decided."""
        # A client can cause a queue by flooding, so a short retry time must not let it through.
        at_least = self.settings.timeout if isinstance(error, QueueSlow) else 0
        if (denial := self.sender.denials.recall(call, at_least)) is not None:
            self.sender.complain("rate limit check failed, so keys that were denied stay denied", error)
            return denial
        policy = self.settings.on_failure
        if policy == "raise":
            raise error
        if isinstance(error, QueueFull):
            self.sender.complain("too many checks are pending, so new ones are denied instead of failing open", error)
            return call.undecided(False)
        self.sender.complain(f"rate limit check failed, so on_failure={policy} decides", error)
        result = call.undecided(policy == "allow")
        call.note_takes(result, delivered=error.in_doubt)
        return result

    def pause(self, call: Call) -> Steps[Result]:
        """If the owner does not respond, the client pauses itself."""
        began = time.monotonic()
        try:
            result = yield from self.sender.in_turn(call)
        except Unavailable as error:
            if self.settings.on_failure == "raise":
                self.pauses.hold(call, began)
                raise
            self.sender.complain("only this client is paused until a node responds", error)
            result = call.undecided(self.settings.on_failure == "allow")
        if result.degraded:
            result.paused_for = self.pauses.hold(call, began, result.paused_for)
        return result

    def _stays_held(self, call: Call) -> Steps[bool]:
        """Sends what is left of the pauses that hold up a check. Those that an owner confirms, or a node refuses, are no longer held."""
        while held := self.pauses.holding(call):
            try:
                if (yield from self.sender.in_turn(held.rest())).degraded:
                    return True
            except Unavailable:
                return True
            except Refused as error:
                self.sender.complain("a pause was refused after an outage", error)
            self.pauses.release(held)
        return False

    def _undo_if_late(self, call: Call, exchange: Exchange) -> Steps[None]:
        """Undoes a take that the node had applied before it could see that its caller has given up."""
        self._late.add(exchange)
        try:
            if len(self._late) <= MAX_LATE:
                yield Await(exchange, Timer(LATE_WAIT), LATE_WAIT)
            body = exchange.outcome.body if isinstance(exchange.outcome, Response) else {}
            is_undoable = body.get("allowed") is True and not body.get("wait_ms")  # others already wait behind a reservation
            if is_undoable and (self.settings.on_failure != "allow" or "lease" in body):
                self.sender.nodes.breaker.node_responded()
                yield Spawn(self._undo(call, result_of(cast(Decision, body), {})), essential=True)
        finally:
            self._late.discard(exchange)
            exchange.close()

    def await_late(self) -> Steps[None]:
        """Gives the late responses one more timeout, before the client closes."""
        end = time.monotonic() + self.settings.timeout
        while self._late and time.monotonic() < end:
            yield Sleep(0.01)

    def _undo(self, call: Call, result: Result) -> Steps[None]:
        call.note_takes(result, delivered=True)
        if result.lease:
            yield from self.leases.release(result.lease)
        yield from self.settlements.refund_takes(result)

    def finish(self) -> Steps[None]:
        """Sends or logs what an outage has held back."""
        yield from self.sender.backlog.finish(self.sender.nodes)
