"""Remembers denials, so that failing open does not free the keys that the nodes have already stopped."""

from __future__ import annotations

import dataclasses
import math
import time
from dataclasses import dataclass

from ._check import Call, Result
from ._pauses import Pauses

GENERATION = 10_000  # denials; it keeps at least the latest so many, and at most twice as many

_Bucket = tuple[str, str, str | None]  # limit, key and plan


@dataclass(frozen=True, slots=True)
class _Denial:
    result: Result
    min_cost: int
    seen: float  # on the monotonic clock
    until: float


class Denials:
    """It is only asked about calls that no node has decided. Threads share it without a lock: a race loses one denial."""

    def __init__(self) -> None:
        self._recent: dict[_Bucket, _Denial] = {}
        self._older: dict[_Bucket, _Denial] = {}
        self.pauses = Pauses()

    def learn(self, call: Call, result: Result, sent: float) -> None:
        """Takes the response of a node to a request that was sent at that time."""
        self.pauses.learn(call, result, sent)
        if result.allowed and not (self._recent or self._older):
            return
        if len(call.limits) > 1 and not result.results:  # an older node does not say which key it means
            return
        for at, part in enumerate(result.results or [result]):
            bucket = _bucket(call, at)
            known = self._find(bucket)
            if not part.allowed:
                self._remember(bucket, _denial(part, call.costs[at]), known)
            elif known and not part.degraded and not 0 <= part.remaining < known.min_cost:
                self._forget(bucket)

    def _remember(self, bucket: _Bucket, denial: _Denial, known: _Denial | None) -> None:
        if known and denial.result.degraded and known.until > denial.until:  # a degraded denial does not know the retry time
            return
        if len(self._recent) >= GENERATION:
            self._older, self._recent = self._recent, {}
        self._recent[bucket] = denial

    def slots_released(self, call: Call, result: Result) -> None:
        for at, part in enumerate(result.results or [result]):
            if part.lease:
                self._forget(_bucket(call, at))

    def recall(self, call: Call, at_least: float) -> Result | None:
        """Returns the denial of a check until its retry time, and for at least so many seconds after it was seen."""
        if (paused := self.pauses.denial(call)) is not None:
            return paused
        now = time.monotonic()
        for at, cost in enumerate(call.costs):
            known = self._find(_bucket(call, at))
            if known and cost >= known.min_cost and now < max(known.until, known.seen + at_least):
                retry = None if known.until == math.inf else max(known.until - now, 0.001)
                return call.denied(at, dataclasses.replace(known.result, retry_after=retry, paused_for=0, degraded=True, node=None))
        return None

    def _find(self, bucket: _Bucket) -> _Denial | None:
        return self._recent.get(bucket) or self._older.get(bucket)

    def _forget(self, bucket: _Bucket) -> None:
        self._recent.pop(bucket, None)
        self._older.pop(bucket, None)


def _bucket(call: Call, at: int) -> _Bucket:
    return call.limits[at], call.keys[at], call.plan


def _denial(part: Result, cost: int) -> _Denial:
    now = time.monotonic()
    if part.locked or part.banned:
        min_cost = 1
    elif part.degraded or cost > part.burst:  # which says nothing about smaller costs
        min_cost = max(cost, 1)
    else:
        min_cost = max(min(part.remaining + 1, cost), 1)
    return _Denial(part, min_cost, now, math.inf if part.retry_after is None else now + part.retry_after)
