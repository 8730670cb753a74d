"""The leases of concurrency limits, and those that the client looks after while a block or a handler runs."""

from __future__ import annotations

from functools import partial

from ._check import Call, Result
from ._errors import Error, Refused, Unavailable
from ._sender import Sender
from ._steps import Steps

_LOSS = "a slot could not be released, so it stays taken until its lease expires"


class Leases:
    """Threads share it without a lock: each lease is removed once."""

    def __init__(self, sender: Sender) -> None:
        self._sender = sender
        self._held: dict[str, tuple[Call, Result]] = {}
        self._bound: set[str] = set()  # to the life of this process

    def send(self, method: str, lease: str | None) -> Steps[bool]:
        """Renews (PUT) or releases (DELETE) a lease of the application, and returns whether it was still valid."""
        if lease is None:  # of a denied or degraded result
            return False
        if not isinstance(lease, str) or not lease:
            raise TypeError("lease: expected the lease of an allowed check of a concurrency limit")
        try:
            return (yield from self._sender.lease(method, lease))
        except Unavailable:
            if method == "DELETE":
                yield from self._keep(lease)
            raise

    def hold(self, call: Call, result: Result) -> None:
        if result.lease:
            self._held[result.lease] = call, result

    def renew_held(self, lease: str) -> Steps[bool]:
        """Returns whether to go on renewing."""
        try:
            return lease in self._held and (yield from self._sender.lease("PUT", lease))  # release_held reports a lost one
        except Error as error:
            self._sender.complain("a slot could not be renewed, so others may take it", error)
        return True

    def release_held(self, lease: str) -> Steps[None]:
        """Releases a lease, unless that has happened. A failure is logged, since it must not replace the result of the work."""
        if held := self._held.pop(lease, None):
            self._sender.denials.slots_released(*held)
            if not (yield from self.release(lease)):
                self._sender.complain("a slot was lost before its work ended", Refused("not_found", "its lease has expired or was released"))

    def bind_all(self) -> Steps[None]:
        """Has a node release the held leases when this process ends. No exit handler runs after a signal, or in a forked job."""
        earlier, self._bound = self._bound, set(self._held)
        if leases := self._bound - earlier:
            yield from self._sender.bind(leases, lambda lease: lease in self._held)

    def release_all(self) -> Steps[None]:
        for lease in list(self._held):
            yield from self.release_held(lease)

    def release(self, lease: str) -> Steps[bool]:
        """Releases a lease now or after an outage, and returns False if it was no longer valid."""
        try:
            return (yield from self._sender.lease("DELETE", lease))
        except Unavailable:
            yield from self._keep(lease)
        except Refused as error:
            self._sender.complain(_LOSS, error)
        return True

    def _keep(self, lease: str) -> Steps[None]:
        """Keeps a release even if it is in doubt, since it is harmless to repeat."""
        yield from self._sender.keep(partial(self._deliver, lease), _LOSS)

    def _deliver(self, lease: str, attempts: int = 3) -> Steps[bool]:
        """Drops a release that keeps failing although a node responds, since it would hold up the whole backlog."""
        try:
            yield from self._sender.lease("DELETE", lease)
        except Unavailable as error:
            if not (yield from self._sender.reachable()):
                return False
            if attempts > 1:
                return (yield from self._deliver(lease, attempts - 1))
            self._sender.complain(_LOSS, error)
        except Refused as error:
            self._sender.complain(_LOSS, error)
        return True


def renewal_interval(result: Result) -> float:
    """Returns the seconds between renewals. One of them may fail."""
    parts = result._body.get("results") or [result._body]
    # Older nodes send no hold_ms. There, a bucket is full again when its newest lease expires.
    resets = [part.get("reset_after_ms", 0) for part in parts if "lease" in part]
    return max(result._body.get("hold_ms", min(resets or [0])), 100) / 3000
