"""The rules of the clients are generators without I/O. They yield these steps, and Client and AsyncClient carry them out."""

from __future__ import annotations

import os
import sys
import threading
import time
from collections.abc import Callable, Generator
from concurrent.futures import Future
from dataclasses import dataclass, field
from typing import Literal, TypeVar

from ._http import Exchange

SLICES = 100  # of a timeout
SHORTEST_SLICE = 0.002  # seconds; timers are not more precise

Lane = Literal["checks", "settlements", "leases"]
LANES: tuple[Lane, ...] = "checks", "settlements", "leases"


class Timer:
    """Counts the seconds that a call has waited for nodes.

    A call waits in short slices. One that lasts much longer than it should was held up by this process: by a handler that blocks
    the event loop, other threads, or a pause. The node is not to blame for that, so the excess does not count.
    """

    __slots__ = ("timeout", "slice", "spent")

    def __init__(self, timeout: float) -> None:
        self.timeout = timeout
        self.slice = max(timeout / SLICES, SHORTEST_SLICE)
        self.spent = 0.0

    @property
    def left(self) -> float:
        return self.timeout - self.spent

    def count_slice(self, began: float) -> None:
        self.spent += min(time.monotonic() - began, 2 * self.slice)


@dataclass(slots=True)
class Await:
    """Advances an exchange until it has an outcome, or until the timer has reached a value. Another Await can go on with it."""

    exchange: Exchange
    timer: Timer
    until: float
    if_late: IfLate | None = None  # gets the exchange if it is closed, and its batch gets a response all the same

    def next_slice(self) -> float:
        """Returns the seconds of the next wait, or 0 if the step has ended."""
        if self.exchange.outcome is not None:
            return 0
        return max(min(self.until - self.timer.spent, self.timer.slice), 0)


@dataclass(slots=True)
class Sleep:
    seconds: float
    until: Future[None] | None = None  # ends the sleep early


@dataclass(slots=True)
class Spawn:
    """Runs other steps in the background. Closing the client waits for those that are essential."""

    steps: Steps[None]
    essential: bool = False
    resumes: bool = False  # they stay on the caller's event loop, as they must to go on with an exchange


@dataclass(slots=True)
class TakeTurn:
    """Waits for a turn among the calls of one kind. The client sets `end` when the turn has come."""

    lane: Lane
    end: Callable[[], None] = field(default=lambda: None)


T = TypeVar("T")
Step = Await | Sleep | Spawn | TakeTurn
Steps = Generator[Step, None, T]
IfLate = Callable[[Exchange], Steps[None]]


def start_thread(thread: threading.Thread) -> bool:
    """Starts a thread, unless the interpreter is exiting or uWSGI is loading the application. A worker forked beside a thread can hang."""
    uwsgi = sys.modules.get("uwsgi")
    is_before_fork = uwsgi and hasattr(uwsgi, "masterpid") and uwsgi.worker_id() == 0 and uwsgi.masterpid() in (0, os.getpid())
    if is_before_fork and threading.current_thread() is threading.main_thread():
        return False
    try:
        thread.start()
    except RuntimeError:
        return False
    return True
