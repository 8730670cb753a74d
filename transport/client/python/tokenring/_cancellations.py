"""The start times of cancelled calls of wait(), which a node cannot take back. Later calls take them over."""

from __future__ import annotations

import bisect
import threading
import time
from collections.abc import Hashable
from dataclasses import dataclass

from ._turns import Ticket

MAX_VACANCIES = 2000  # of a line
MAX_LINES = 256


@dataclass(frozen=True, slots=True)
class Reservation:
    start: float  # on the monotonic clock
    costs: dict[str, int]  # by limit


class Cancellations:
    def __init__(self) -> None:
        self._lock = threading.RLock()  # guards the lines; the collector can end an abandoned call at any point
        self._lines: dict[Hashable, list[Reservation]] = {}  # the least recently used line comes first, and its earliest start

    def add(self, ticket: Ticket, unused: Reservation) -> None:
        with self._lock:
            line = self._lines[ticket.name] = self._lines.pop(ticket.name, [])
            if len(self._lines) > MAX_LINES:
                del self._lines[next(iter(self._lines))]
            bisect.insort(line, unused, key=_start)
            del line[MAX_VACANCIES:]

    def take(self, ticket: Ticket, within: float) -> Reservation | None:
        """Removes the earliest unused reservation that covers the costs of a call, and starts within so many seconds."""
        call, now = ticket.call, time.monotonic()
        with self._lock:
            line = self._lines.get(ticket.name, [])
            del line[:bisect.bisect(line, now, key=_start)]
            for at, unused in enumerate(line):
                if unused.start <= now + within and all(cost <= unused.costs[limit] for limit, cost in zip(call.limits, call.costs)):
                    return line.pop(at)
        return None


def _start(reservation: Reservation) -> float:
    return reservation.start
