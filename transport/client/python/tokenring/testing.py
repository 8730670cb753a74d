"""A client for the tests of an application, which needs no node.

    limiter = FakeClient({"login": 5})  # five tokens for each key; other limits allow everything
    limiter.deny("api", "user:1")
    ...
    assert limiter.calls[0].limits == ["api"]
"""

from __future__ import annotations

import asyncio
import itertools
import math
import threading
import time
from collections import Counter
from collections.abc import Callable, Iterable, Iterator, Mapping, Sequence
from dataclasses import dataclass
from typing import Any, Literal, cast

from ._async import AsyncClient
from ._attempts import Request
from ._check import Call, Decision, Key, Result, result_of
from ._core import Core
from ._errors import Unavailable, log
from ._guard import AnyClient
from ._sender import Sender
from ._settings import Policy, Settings
from ._steps import Spawn, Steps, Timer
from ._sync import Client
from ._threads import Runner

__all__ = ["FakeClient", "RecordedCall"]

_URL = "http://127.0.0.1"  # nothing is sent there
_PLENTY = 1_000_000_000  # tokens of a limit that the test has not named
_RETRY_AFTER = 60  # seconds
_NEVER = -1  # the retry time that ends a wait. A plain check gets _RETRY_AFTER, like the real limit that the test stands for


@dataclass(frozen=True, slots=True)
class RecordedCall:
    operation: Literal["check", "dry_run", "charge", "refund", "pause"]
    limits: list[str]
    keys: list[str]
    costs: list[int]
    plan: str | None
    anchor_day: int | None
    duration: float | None = None  # of a pause, in seconds


class FakeClient:
    """Stands in for a Client, and inside an event loop for an AsyncClient. The middleware and the integrations accept it.

    limits has the tokens of each key under some limits, which never refill, and slots those of concurrency limits. Other limits allow
    everything. Arguments are validated as by a real client. Every limit can be paused, and a pause lasts in real time.
    A wait for more tokens than are left raises RateLimited.
    """

    def __init__(self, limits: Mapping[str, int] | None = None, *, slots: Mapping[str, int] | None = None, on_failure: Policy = "allow") -> None:
        settings = Settings(_URL, None, 1, on_failure, None)
        self._node = _FakeNode(settings, limits or {}, slots or {})
        self._sync, self._async = Client(_URL), AsyncClient(_URL)
        self._sync._latest = self._async._latest = Runner(Core(settings, self._node))

    @property
    def calls(self) -> list[RecordedCall]:
        """All checks, charges, refunds and pauses, in their order."""
        return self._node.calls

    def deny(self, limit: str, key: Key | None = None, *, retry_after: float = _RETRY_AFTER) -> None:
        """Denies the checks of a limit from now on: those of one key, or all."""
        self._node.denied[limit, None if key is None else str(key)] = retry_after

    def fail(self) -> None:
        """Begins an outage, in which on_failure decides."""
        self._node.failing = True

    def reset(self) -> None:
        """Forgets the calls, the usage, the denials, the pauses and the outage."""
        self._node.reset()

    def _stand_in_for(self, kind: type[AnyClient]) -> Any:
        return self._sync if kind is Client else self._async

    def __getattr__(self, name: str) -> Any:
        if name.startswith("_"):
            raise AttributeError(name)
        return getattr(self._async if name == "aclose" or (name != "close" and _in_event_loop()) else self._sync, name)

    def __enter__(self) -> FakeClient:
        return self

    def __exit__(self, *exc_info: object) -> None:
        self._sync.close()

    async def __aenter__(self) -> FakeClient:
        return self

    async def __aexit__(self, *exc_info: object) -> None:
        await self._async.aclose()


def _in_event_loop() -> bool:
    try:
        asyncio.get_running_loop()
    except RuntimeError:
        return False
    return True


class _FakeNode(Sender):
    """Responds in place of the nodes."""

    def __init__(self, settings: Settings, limits: Mapping[str, int], slots: Mapping[str, int]) -> None:
        super().__init__(settings)
        self._bursts, self._slots = {**limits, **slots}, set(slots)
        self._lock = threading.Lock()  # guards _used, _leases and _paused
        self._numbers = itertools.count(1)
        self.reset()

    def reset(self) -> None:
        self.calls: list[RecordedCall] = []
        self.denied: dict[tuple[str, str | None], float] = {}  # with the retry time
        self.failing = False
        self.denials = type(self.denials)()
        self._used: Counter[tuple[str, str]] = Counter()
        self._leases: dict[str, list[tuple[str, str]]] = {}
        self._paused: dict[tuple[str, str], float] = {}  # with the end, on the monotonic clock

    def forked(self) -> Sender:
        return self

    def reachable(self) -> Steps[bool]:
        yield from ()
        return not self.failing

    def send(self, call: Call, request: Request, timer: Timer) -> Steps[Result]:
        self.calls.append(_record(call))
        yield from self._reach()
        with self._lock:
            parts = self._apply(call)
        decisive = min(parts, key=lambda part: (part["allowed"], part["retry_after_ms"] != _NEVER, part["remaining"]))
        body = decisive.copy()
        body["can_pause"] = True
        if call.several:
            body["results"] = parts
        body["paused_for_ms"] = max(part["paused_for_ms"] for part in parts)
        if lease := next((part["lease"] for part in parts if "lease" in part), None):
            body["lease"], body["hold_ms"] = lease, 60_000
        return result_of(body, _headers(decisive))

    def lease(self, method: str, lease: str) -> Steps[bool]:
        yield from self._reach()
        with self._lock:
            valid = lease in self._leases
            if valid and method == "DELETE":
                self._used.subtract(self._leases.pop(lease))
        return valid

    def bind(self, leases: Iterable[str], is_held: Callable[[str], bool]) -> Steps[None]:
        yield from ()  # its slots end with the process

    def keep(self, send: Callable[[], Steps[bool]], loss: str, charged: Sequence[str] = ()) -> Iterator[Spawn]:
        """Keeps nothing: only reset() ends the outage, and it forgets all usage."""
        log.error("%s: the test has called fail()", loss)
        return iter(())

    def _reach(self) -> Steps[None]:
        if self.failing:
            raise Unavailable("the test has called fail()", False)
        yield from ()

    def _apply(self, call: Call) -> list[Decision]:
        buckets = call.buckets
        if seconds := _duration(call):
            self._paused |= {bucket: max(self._paused.get(bucket, 0), time.monotonic() + seconds) for bucket in buckets}
        waits = "max_wait_ms" in call.mode
        parts = [self._verdict(bucket, 0 if call.refunds else cost, waits) for bucket, cost in zip(buckets, call.costs)]
        applies = call.settles or (call.changes and all(part["allowed"] for part in parts))
        lease = f"lease-{next(self._numbers)}"
        for bucket, cost, part in zip(buckets, call.costs, parts):
            if applies:
                self._used[bucket] = max(self._used[bucket] + (-cost if call.refunds else cost), 0)
            if applies and cost and not call.settles and bucket[0] in self._slots:
                part["lease"] = lease
                self._leases.setdefault(lease, []).append(bucket)
            part["remaining"] = max(part["burst"] - self._used[bucket], 0) if part["allowed"] else 0
        return parts

    def _verdict(self, bucket: tuple[str, str], cost: int, waits: bool) -> Decision:
        limit, key = bucket
        burst = self._bursts.get(limit, _PLENTY)
        retry_after = self.denied.get(bucket, self.denied.get((limit, None))) if cost else None
        exhausted = cost > 0 and self._used[bucket] + cost > burst
        if retry_after is None and exhausted:
            retry_after = _RETRY_AFTER
        paused_for = max(self._paused.get(bucket, 0) - time.monotonic(), 0)
        if cost and paused_for:
            retry_after = max(retry_after or 0, paused_for)
        retry_after_ms = _NEVER if exhausted and waits else math.ceil((retry_after or 0) * 1000)
        return Decision(
            allowed=retry_after is None, limit=limit, key=key, burst=burst, retry_after_ms=retry_after_ms,
            paused_for_ms=math.ceil(paused_for * 1000), node="fake",
        )


def _duration(call: Call) -> float | None:
    return cast(int, call.mode["pause_ms"]) / 1000 if call.pauses else None


def _record(call: Call) -> RecordedCall:
    operation: Literal["check", "dry_run", "charge", "refund", "pause"] = "check"
    if call.refunds:
        operation = "refund"
    elif call.settles:
        operation = "charge"
    elif "dry_run" in call.mode:
        operation = "dry_run"
    elif call.pauses:
        operation = "pause"
    return RecordedCall(operation, call.limits, call.keys, call.costs, call.plan, call.anchor_day, _duration(call))


def _headers(part: Decision) -> dict[str, str]:
    headers = {
        "X-RateLimit-Limit": str(part["burst"]), "X-RateLimit-Remaining": str(part["remaining"]),
        "RateLimit-Policy": f'"{part["limit"]}";q={part["burst"]}', "RateLimit": f'"{part["limit"]}";r={part["remaining"]}',
    }
    if not part["allowed"]:
        headers["Retry-After"] = str(max(math.ceil(part["retry_after_ms"] / 1000), 1))
    return headers
