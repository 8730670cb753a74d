"""Keeps the charges, refunds and releases that were not sent during an outage, until a node responds again."""

from __future__ import annotations

import threading
from collections import deque
from collections.abc import Callable, Iterator, Sequence
from dataclasses import dataclass

from ._breaker import Breaker
from ._errors import log
from ._nodes import Nodes
from ._steps import Sleep, Spawn, Steps

CAPACITY = 10_000
RETRY_EVERY = 0.2  # seconds


@dataclass(frozen=True, slots=True)
class _Entry:
    send: Callable[[], Steps[bool]]  # returns False if no node has received it, and logs any other failure
    loss: str  # what to log if it is never sent
    charged: Sequence[str]  # the keys of a charge


class Backlog:
    """Threads share it without a lock: each entry is removed once."""

    def __init__(self) -> None:
        self._entries: deque[_Entry] = deque()
        self._sending: _Entry | None = None
        self._deliverer: int | None = None  # the thread for which finish has _delivering
        self._delivering, self._retrying = threading.Lock(), threading.Lock()  # flags with an atomic test: nobody blocks on them

    def add(self, send: Callable[[], Steps[bool]], loss: str, charged: Sequence[str]) -> None:
        if len(self._entries) < CAPACITY:
            self._entries.append(_Entry(send, loss, charged))
        else:
            log.error("%s: %d others are waiting for a node to respond", loss, CAPACITY)

    def has_charge(self, keys: Sequence[str]) -> bool:
        entries = [*self._entries.copy(), self._sending]
        return any(key in keys for entry in entries if entry for key in entry.charged)

    def watch(self, resume: Callable[[], Iterator[Spawn]]) -> Iterator[Spawn]:
        """Calls resume in the background until nothing is left, since the application may make no further call."""
        def retry() -> Steps[None]:
            while self._entries or self._delivering.locked():
                yield Sleep(RETRY_EVERY)
                yield from resume()
            self._retrying.release()
            yield from self.watch(resume)  # for an entry that has come just now

        if self._entries and self._retrying.acquire(blocking=False):
            yield Spawn(retry())

    def resume(self, breaker: Breaker) -> Iterator[Spawn]:
        if self._entries and not self._delivering.locked() and not breaker.is_open:
            yield Spawn(self.deliver(breaker), essential=True)

    def deliver(self, breaker: Breaker) -> Steps[None]:
        if self._delivering.acquire(blocking=False):
            try:
                yield from self._send_all(breaker)
            finally:
                self._end_delivery()

    def finish(self, nodes: Nodes) -> Steps[None]:
        """Sends or logs all entries."""
        if self._deliverer == threading.get_ident():  # a signal handler would wait for ever for the call that it has interrupted
            yield from self._send_or_log(nodes)
            return
        while not self._delivering.acquire(blocking=False):
            yield Sleep(0.01)
        try:
            self._deliverer = threading.get_ident()
            yield from self._send_or_log(nodes)
        finally:
            self._end_delivery()

    def _end_delivery(self) -> None:
        self._sending = self._deliverer = None
        self._delivering.release()

    def _send_all(self, breaker: Breaker) -> Steps[None]:
        while not breaker.is_open and (entry := _next(self._entries)):
            self._sending = entry
            if not (yield from entry.send()):
                self._entries.appendleft(entry)  # a refund that overtook its charge would find nothing to refund
                return

    def _send_or_log(self, nodes: Nodes) -> Steps[None]:
        if self._entries and nodes.breaker.is_open:
            yield from nodes.any_responds()  # one may have returned since the last probe
        yield from self._send_all(nodes.breaker)
        while entry := _next(self._entries):
            log.error("%s: the client shut down before a node responded again", entry.loss)


def _next(entries: deque[_Entry]) -> _Entry | None:
    try:
        return entries.popleft()
    except IndexError:
        return None
