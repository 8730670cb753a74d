"""Paces wait() while a failure policy allows everything. A worker's loop would otherwise run at full speed."""

from __future__ import annotations

import threading
import time
from dataclasses import dataclass

from ._check import Call, Result
from ._pauses import Pauses

MAX_BUCKETS = 4096


@dataclass(slots=True)
class _Bucket:
    burst: int = 0  # 0 if the rate is unknown, -1 if nothing is denied
    fill_time: float = 0  # seconds
    full_at: float = 0  # on the monotonic clock

    def refill(self, tokens: int) -> float:
        """Returns the seconds in which so many tokens come. An unknown rate allows one call per second."""
        return self.fill_time / self.burst * tokens if self.burst > 0 and self.fill_time > 0 else 1

    def start(self, cost: int) -> float:
        """Returns when a cost is there."""
        return self.full_at - self.refill(self.burst) + self.refill(cost)

    def resume(self, pause_end: float) -> None:
        """Leaves one token at the end of a pause, as a node does."""
        self.full_at = max(self.full_at, pause_end + self.refill(self.burst) - self.refill(1))


class Pacer:
    def __init__(self) -> None:
        self._lock = threading.Lock()
        self._buckets: dict[tuple[str, str, str | None], _Bucket] = {}  # the least recently used comes first

    def learn(self, call: Call, result: Result) -> None:
        """Remembers the rates and the levels in the response of a node."""
        if result.node is None:
            return
        with self._lock:
            for at, part in enumerate(call.parts(result)):
                bucket = self._bucket(call, at)
                bucket.burst = -1 if part.shadow_denied else part.burst
                bucket.fill_time = _fill_time_ms(result, at, part) / 1000
                if not part.degraded:
                    bucket.full_at = time.monotonic() + (part.reset_after or 0)

    def exceeded(self, call: Call) -> int | None:
        """Returns the position of a limit whose burst was last seen to be below the cost."""
        with self._lock:
            return next((at for at, cost in enumerate(call.costs) if 0 < self._bucket(call, at).burst < cost), None)

    def reserve(self, call: Call, left: float, pauses: Pauses) -> float | Result:
        """Returns the seconds until all limits have the tokens. If that is more than left, it reserves nothing and returns a denial."""
        if (too_small := self.exceeded(call)) is not None:
            return call.denied_by(too_small, None)
        with self._lock:
            now = time.monotonic()
            buckets = {at: bucket for at, cost in enumerate(call.costs) if cost and (bucket := self._bucket(call, at)).burst >= 0}
            for at, bucket in buckets.items():
                bucket.resume(pauses.end(call, at))
            start, slowest = max([(now, 0), *((bucket.start(call.costs[at]), at) for at, bucket in buckets.items())])
            if start - now > left:
                return call.denied_by(slowest, start - now)
            for at, bucket in buckets.items():
                bucket.full_at = max(bucket.full_at, start) + bucket.refill(call.costs[at])
            return start - now

    def _bucket(self, call: Call, at: int) -> _Bucket:
        name = (call.limits[at], call.keys[at], call.plan)
        bucket = self._buckets[name] = self._buckets.pop(name, _Bucket())
        if len(self._buckets) > MAX_BUCKETS:
            del self._buckets[next(iter(self._buckets))]
        return bucket


def _fill_time_ms(result: Result, at: int, part: Result) -> int:
    """Returns the time in which the empty bucket of one limit refills, or 0 if the response does not say."""
    if of_each := result._body.get("fill_times_ms"):
        return of_each[at]
    return result._body.get("fill_time_ms", 0) if part.limit == result.limit else 0
