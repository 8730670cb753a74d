"""Lets the calls of wait() for the same buckets check in their order, once one of them was denied.

A denial reserves nothing. Without turns, small calls would take each token as it comes, and a large one would never find enough.
"""

from __future__ import annotations

import threading
from collections import OrderedDict
from concurrent.futures import Future

from ._check import Call, Result

_Name = tuple[frozenset[tuple[str, str]], str | None]  # the limits with their keys, in any order, and the plan


class Ticket:
    """The place of one call in a line."""

    def __init__(self, call: Call) -> None:
        self.call = call
        self.name: _Name = frozenset(call.buckets), call.plan
        self.turn: Future[None] | None = None  # done when the call may check; None outside a line
        self.due = 0.0  # the retry time of its last denial, on the monotonic clock


class Turns:
    def __init__(self) -> None:
        self._lock = threading.RLock()  # guards the lines and their tickets; the collector can end an abandoned call at any point
        self._lines: dict[_Name, OrderedDict[Ticket, None]] = {}  # none is empty

    def first(self, ticket: Ticket) -> Ticket | None:
        """Returns the head of the line for the ticket's buckets, if there is one."""
        with self._lock:
            return next(iter(self._lines.get(ticket.name, ())), None)

    def holds_up_others(self, ticket: Ticket) -> bool:
        with self._lock:
            return self.first(ticket) is ticket and len(self._lines[ticket.name]) > 1

    def join(self, ticket: Ticket) -> None:
        """Puts a ticket at the end of its line, unless it has a place. Only the head has the turn afterwards."""
        with self._lock:
            self._lines.setdefault(ticket.name, OrderedDict())[ticket] = None
            ticket.turn = Future()
            if self.first(ticket) is ticket:
                _wake(ticket)

    def leave(self, ticket: Ticket, allowed: Result | None = None) -> None:
        """Passes the turn on, and also to all whose costs fit into what an allowed check has left.

        One call per round trip could be less than the rate, and the line would then never end.
        """
        with self._lock:
            if ticket.turn is None:
                return
            ticket.turn = None
            line = self._lines[ticket.name]
            del line[ticket]
            if not line:
                del self._lines[ticket.name]
                return
            left = {} if allowed is None else {limit: part.remaining for limit, part in zip(ticket.call.limits, ticket.call.parts(allowed))}
            for position, other in enumerate(line):
                left = {limit: left.get(limit, 0) - cost for limit, cost in zip(other.call.limits, other.call.costs)}
                if position > 0 and min(left.values()) < 0:
                    break
                _wake(other)


def _wake(ticket: Ticket) -> None:
    if ticket.turn and not ticket.turn.done():
        ticket.turn.set_result(None)
