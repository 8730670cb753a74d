"""Paces wait() while a failure policy allows everything. A worker's loop would otherwise run at full speed."""

from __future__ import annotations

import threading
import time
from dataclasses import dataclass

from ._check import Call, Result

MAX_BUCKETS = 4096


@dataclass(slots=True)
class _Bucket:
    burst: int = 0  # 0 if the rate is unknown, -1 if nothing is denied
    fill_time: float = 0  # seconds
    full_at: float = 0  # on the monotonic clock


class Pacer:
    def __init__(self) -> None:
        self._lock = threading.Lock()
        self._buckets: dict[tuple[str, str, str | None], _Bucket] = {}  # the least recently used comes first

    def _bucket(self, call: Call) -> _Bucket:
        name = (call.limits[0], call.keys[0], call.plan)
        bucket = self._buckets[name] = self._buckets.pop(name, _Bucket())
        if len(self._buckets) > MAX_BUCKETS:
            del self._buckets[next(iter(self._buckets))]
        return bucket

    def learn(self, call: Call, result: Result) -> None:
        """Remembers the rate and the level in the response of a node."""
        if result.node is None:
            return
        with self._lock:
            bucket = self._bucket(call)
            bucket.burst = -1 if result.shadow_denied else result.burst
            bucket.fill_time = result._body.get("fill_time_ms", 0) / 1000
            if not result.degraded:
                bucket.full_at = time.monotonic() + (result.reset_after or 0)

    def reserve(self, call: Call, left: float) -> tuple[float, bool]:
        """Returns the wait in seconds, and whether it is reserved. One that is longer than left is not."""
        with self._lock:
            bucket, now = self._bucket(call), time.monotonic()
            if bucket.burst < 0:
                return 0, True
            fill_time = worth = 1.0  # one call per second
            if bucket.burst > 0 and bucket.fill_time > 0:
                fill_time, worth = bucket.fill_time, bucket.fill_time / bucket.burst * call.costs[0]
            until_full = max(bucket.full_at - now, 0) + worth
            wait = max(until_full - fill_time, 0)
            if wait <= left:
                bucket.full_at = now + until_full
            return wait, wait <= left
