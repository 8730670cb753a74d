"""The rules of wait(): one check reserves the tokens of all its limits, and the call sleeps. After a denial it checks again."""

from __future__ import annotations

import copy
import itertools
import math
import random
import time
from concurrent.futures import Future
from contextlib import suppress

from ._cancellations import Reservation
from ._check import Call, Decision, Result, result_of
from ._core import Core
from ._errors import Error, RateLimited, duration, invalid
from ._pauses import starts_inside
from ._steps import Sleep, Spawn, Steps
from ._turns import Ticket, Turns

LONGEST_WAIT = 24 * 3600  # seconds that one check asks to wait; the limit's max_wait caps it
LONGEST_TURN = 1  # seconds between the checks of a call that holds up others, since an unlock or an edit can end its wait early
LONGEST_PAUSED = 5  # seconds between the checks of a call that a pause denies, for the same reason
LONGEST_BLIND = 0.25  # seconds that a call sleeps on a reservation without a peek for a pause
PEEK_LEAD = 0.1  # seconds by which that peek precedes the start, and by which it may delay the start


class Waiter:
    """One call of wait()."""

    def __init__(self, core: Core, turns: Turns, call: Call, timeout: float | None) -> None:
        self._end = math.inf if timeout is None else time.monotonic() + duration("timeout", timeout)
        if not call.changes:
            raise invalid("cost: is 0: expected at least 1 to wait for")
        self._core, self._turns, self._call = core, turns, call
        self._ticket = Ticket(call)
        self._start = time.monotonic()
        self._reservation: Reservation | None = None  # of an owner

    @property
    def _left(self) -> float:
        return max(self._end - time.monotonic(), 0)

    def wait(self) -> Steps[Result]:
        try:
            while True:
                result = yield from self._reserve()
                self._turns.leave(self._ticket, result)
                yield from self._await_start(result)
                # A node does not recall the reservations that it has granted before a pause, and the vendor would refuse them.
                if self._core.pauses.denial(self._call) is None:
                    return result
        except GeneratorExit:
            if self._reservation:
                self._core.cancellations.add(self._ticket, self._reservation)
            raise
        finally:
            self._turns.leave(self._ticket)

    def _await_start(self, allowed: Result) -> Steps[None]:
        """Sleeps until the start time. Only a peek can show that another process has paused the key meanwhile."""
        delay = _reserved(allowed)
        if delay > LONGEST_BLIND and allowed._body.get("can_pause"):
            yield Sleep(delay - PEEK_LEAD)
            peeked: Future[None] = Future()
            yield Spawn(self._peek(allowed, peeked), resumes=True)
            yield Sleep(min(2 * PEEK_LEAD, self._left), peeked)
        yield Sleep(max(self._start - time.monotonic(), 0))

    def _peek(self, allowed: Result, peeked: Future[None]) -> Steps[None]:
        """Lets the sender learn of a pause. It leaves out limits whose pause the reservation ignores, as each later one would."""
        call = self._call
        heeded = [at for at, part in enumerate(call.parts(allowed)) if not starts_inside(allowed, part)]
        with suppress(Error):  # the reservation stands
            if heeded:
                peek = Call([call.limits[at] for at in heeded], [call.keys[at] for at in heeded], 0, call.plan, None)
                yield from self._core.sender.in_turn(peek, learns_degraded=False)
        peeked.set_result(None)

    def _reserve(self) -> Steps[Result]:
        """Repeats the check until it is allowed."""
        denials = itertools.count(1)
        while True:
            yield from self._await_turn()
            result = (yield from self._take_over()) or (yield from self._check())
            if result.allowed:
                return result
            retry = result.retry_after
            if retry is None or retry > self._left:
                raise RateLimited(result)
            yield from self._back_off(result, retry, next(denials))

    def _await_turn(self) -> Steps[None]:
        """A call that cannot get its turn in time, or whose cost is too large, checks at once, so that it can also fail at once."""
        ticket, first = self._ticket, self._turns.first(self._ticket)
        if first is None or first.due >= self._end or self._core.pacer.exceeded(self._call) is not None:
            return
        if ticket.turn is None:
            self._turns.join(ticket)
        while ticket.turn and not ticket.turn.done() and self._left:
            yield Sleep(min(self._left, LONGEST_WAIT), ticket.turn)

    def _check(self) -> Steps[Result]:
        core, call = self._core, self._call
        call.mode["max_wait_ms"] = max(int(min(self._left, LONGEST_WAIT) * 1000), 1)  # even 1 makes a node refuse a limit that is no rate
        result = yield from core.check(call)
        core.pacer.learn(call, result)
        if not result.allowed:
            return result
        if result.degraded:
            paused = core.pauses.denial(call, _reserved(result))  # a node that cannot reach the owner may not know of the pause
            delay = paused if paused is not None else _reserved(result) or core.pacer.reserve(call, self._left, core.pauses)
            if isinstance(delay, Result):
                return delay
            result._body["wait_ms"] = math.ceil(delay * 1000)
        self._start = time.monotonic() + _reserved(result)
        self._reservation = None if result.degraded else Reservation(self._start, dict(zip(call.limits, call.costs)))
        return result

    def _take_over(self) -> Steps[Result | None]:
        """Takes the start time of a cancelled call, unless a dry run shows that a new one would be earlier, as after a refund."""
        core, call = self._core, self._call
        vacant = self._reservation = core.cancellations.take(self._ticket, self._left)
        if vacant is None:
            return None
        trial = copy.copy(call)
        trial.mode = {"dry_run": True, "max_wait_ms": max(int((vacant.start - time.monotonic()) * 1000), 1)}
        denial = yield from core.check(trial)
        if denial.allowed or denial.degraded or denial.locked or denial.banned or denial.paused_for:
            core.cancellations.add(self._ticket, vacant)
            self._reservation = None
            return None
        self._start, body = vacant.start, denial._body
        for part in body, *body.get("results", ()):
            part.update(Decision(allowed=True, retry_after_ms=0, wait_ms=max(math.ceil((vacant.start - time.monotonic()) * 1000), 0)))
        result = result_of(body, {name: value for name, value in denial.headers.items() if name != "Retry-After"})
        call.note_takes(result, delivered=True)
        return result

    def _back_off(self, denial: Result, retry: float, denials: int) -> Steps[None]:
        # The denied callers of all clients get the same retry time, and most would be denied again.
        spread = min(retry / 20, 1) + 0.001 * (1 << min(denials, 8))
        self._ticket.due = time.monotonic() + retry + random.uniform(0, min(spread, (self._left - retry) / 2))
        wake = self._ticket.due
        if denial.locked:  # an early check could begin another lockout
            self._turns.leave(self._ticket)
        else:
            self._turns.join(self._ticket)
        if denial.paused_for and not denial.locked:
            wake = min(wake, time.monotonic() + LONGEST_PAUSED * random.uniform(0.5, 1))
        while (seconds := wake - time.monotonic()) > 0:
            yield Sleep(min(seconds, LONGEST_TURN))
            if self._turns.holds_up_others(self._ticket):
                return


def _reserved(allowed: Result) -> float:
    """Returns the seconds until the start time that was granted."""
    return allowed._body.get("wait_ms", 0) / 1000
