"""The circuit breaker. While it is open, calls do not wait for the nodes, so an outage costs the application almost nothing."""

from __future__ import annotations

import time

from ._errors import Unavailable, log

IDLE_AFTER = 600  # seconds without a call after which it lapses and probes stop, since the application may have dropped the client


class Breaker:
    """It opens when a call fails and no node has responded for a whole timeout. Any response closes it, also one to a probe.

    Threads share it without a lock: the next probe or call corrects the result of a race.
    """

    def __init__(self, timeout: float) -> None:
        self._timeout = timeout
        self._silent_since: float | None = None  # the start of the first call since the last response
        self._tripped = False
        self._last_call = 0.0  # while it is open
        self._cause = ""
        self._skipped = 0  # calls

    @property
    def is_open(self) -> bool:
        return self._tripped and time.monotonic() < self._last_call + IDLE_AFTER

    def admit(self) -> None:
        """Raises Unavailable if the breaker is open."""
        if self.is_open:
            self._skipped += 1
            self._last_call = time.monotonic()
            raise Unavailable(f"no node has responded for a whole timeout: {self._cause}", False)

    def call_began(self) -> None:
        if self._silent_since is None:
            self._silent_since = time.monotonic()

    def call_failed(self, cause: str) -> None:
        now, since = time.monotonic(), self._silent_since
        if since is not None and now - since >= self._timeout:
            self._cause, self._last_call = cause, now
            self._tripped = True

    def node_responded(self) -> None:
        self._silent_since = None
        if self._tripped:
            self._tripped = False
            log.warning("a node responds again; %d calls were not sent during the outage", self._skipped)
            self._skipped = 0
