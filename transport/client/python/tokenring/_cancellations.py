"""What cancelled calls of wait() leave behind: the ages at which callers give up, and start times that a node cannot take back."""

from __future__ import annotations

import bisect
import math
import threading
import time
from collections import deque
from collections.abc import Hashable
from dataclasses import dataclass, field

from ._turns import Ticket

MEMORY = 60  # seconds for which the age of a cancelled call counts
MAX_AGES, MAX_VACANCIES = 16, 2000  # of a line
MAX_LINES = 256
PATTERN = 3  # fewer cancellations are no reason to risk a deadline


@dataclass(frozen=True, slots=True)
class Reservation:
    start: float  # on the monotonic clock
    costs: dict[str, int]  # by limit


@dataclass(slots=True)
class _Line:
    ages: deque[tuple[float, float]] = field(default_factory=lambda: deque(maxlen=MAX_AGES))  # each with the time of its expiry
    vacant: list[Reservation] = field(default_factory=list)  # the earliest comes first


def outlived(age: float) -> float:
    """Returns the age at which a call is clearly more patient than one that was cancelled at this age."""
    return age * 1.1 + 0.025


class Cancellations:
    def __init__(self) -> None:
        self._lock = threading.RLock()  # guards the lines; the collector can end an abandoned call at any point
        self._lines: dict[Hashable, _Line] = {}  # the least recently used comes first

    def add(self, ticket: Ticket, age: float, unused: Reservation | None) -> None:
        with self._lock:
            line = self._lines[ticket.name] = self._lines.pop(ticket.name, _Line())
            if len(self._lines) > MAX_LINES:
                del self._lines[next(iter(self._lines))]
            line.ages.append((age, time.monotonic() + MEMORY))
            if unused:
                bisect.insort(self._vacant(ticket), unused, key=_start)
                del line.vacant[MAX_VACANCIES:]

    def patience(self, ticket: Ticket, age: float, timeout: float) -> float:
        """Returns the next age at which a call is likely to be cancelled, or infinity."""
        with self._lock:
            ages = list(line.ages) if (line := self._lines.get(ticket.name)) else []
        recent = [other for other, expiry in ages if other < outlived(timeout) and time.monotonic() < expiry]
        if timeout < math.inf and len(recent) < PATTERN:
            return math.inf
        return min((other for other in recent if age < outlived(other)), default=math.inf)

    def take(self, ticket: Ticket, within: float) -> Reservation | None:
        """Removes the earliest unused reservation that covers the costs of a call, and starts within so many seconds."""
        call, latest = ticket.call, time.monotonic() + within
        with self._lock:
            vacant = self._vacant(ticket)
            for unused in vacant:
                if unused.start <= latest and all(cost <= unused.costs[limit] for limit, cost in zip(call.limits, call.costs)):
                    vacant.remove(unused)
                    return unused
        return None

    def _vacant(self, ticket: Ticket) -> list[Reservation]:
        vacant = self._lines.get(ticket.name, _Line()).vacant
        del vacant[:bisect.bisect(vacant, time.monotonic(), key=_start)]
        return vacant


def _start(reservation: Reservation) -> float:
    return reservation.start
