"""The request for a pause, and the pauses that a client knows of."""

from __future__ import annotations

import math
import threading
import time
from collections.abc import Mapping
from dataclasses import dataclass
from email.message import Message

from ._check import Call, Keys, Limits, Result
from ._errors import duration
from ._retry_after import retry_after

LONGEST_PAUSE = 24 * 3600  # seconds; the limit's max_pause caps it further
LONGEST_HOLD = 600  # seconds for which a client pauses itself, since it knows neither max_pause nor of an unlock
MAX_PAUSES = 4096

Length = float | str | Mapping[str, object] | Message  # seconds, the text of Retry-After, or the headers of a response


def pause_call(limit: Limits, key: Keys, length: object, plan: str | None, anchor_day: int | None) -> Call:
    """Returns the request for a pause. Its cost is 0, so that it cannot take a token at any node."""
    call = Call(limit, key, 0, plan, anchor_day)
    call.mode["pause_ms"] = math.ceil(round(min(_seconds(length), LONGEST_PAUSE) * 1000, 6))  # 2.007 * 1000 exceeds 2007
    return call


def _seconds(length: object) -> float:
    if isinstance(length, str):
        return retry_after([("Retry-After", length)])
    if isinstance(length, Message):
        return retry_after(length.raw_items())  # items() may parse the values
    if isinstance(length, Mapping):
        return retry_after(length.items())
    if not isinstance(length, (int, float)):
        raise TypeError(f"duration: expected seconds, response.headers or the text of Retry-After, not {type(length).__name__}")
    return duration("duration", length)


def starts_inside(allowed: Result, part: Result) -> bool:
    """Returns whether a node has granted a start inside the pause of one limit, as it does in shadow mode."""
    return allowed._body.get("wait_ms", 0) / 1000 < part.paused_for


@dataclass(frozen=True, slots=True)
class _Pause:
    seen: float  # on the monotonic clock
    end: float


class Pauses:
    """Has the pauses that responses have shown, by limit and key: a pause holds for all plans."""

    def __init__(self) -> None:
        self._lock = threading.Lock()  # guards the changes of _known and _held
        self._known: dict[tuple[str, str], _Pause] = {}  # the oldest comes first
        self._held: dict[tuple[str, str], float] = {}  # the ends of its own pauses that no owner has confirmed

    def hold(self, bucket: tuple[str, str], end: float) -> None:
        """Pauses a bucket in this client, whatever the nodes respond to checks."""
        with self._lock:
            self._held[bucket] = max(self._held.pop(bucket, -math.inf), min(end, time.monotonic() + LONGEST_HOLD))
            if len(self._held) > MAX_PAUSES:
                del self._held[next(iter(self._held))]

    def release(self, call: Call, end: float) -> None:
        """Leaves the pauses up to that end to the nodes."""
        with self._lock:
            for bucket in call.buckets:
                if self._held.get(bucket, math.inf) <= end:
                    del self._held[bucket]

    def holds(self, call: Call) -> bool:
        return bool(self._held) and any(self._held.get(bucket, -math.inf) > time.monotonic() for bucket in call.buckets)

    def learn(self, call: Call, result: Result, sent: float) -> None:
        """Takes the response to a request that was sent at that time."""
        if not (result.paused_for or self._known):
            return
        granted = result.allowed and not result.degraded and not call.settles
        with self._lock:
            for bucket, cost, part in zip(call.buckets, call.costs, call.parts(result)):
                known = self._known.get(bucket)
                is_newer = not part.degraded and (known is None or sent > known.seen)  # responses can overtake each other
                ignores_pause = granted and cost > 0 and starts_inside(result, part)
                if part.paused_for and not ignores_pause:
                    # The earliest possible end, since a node has rounded up. A reservation for the true end must not fall inside.
                    end = sent + part.paused_for - 0.001
                    self._remember(bucket, max(end, known.end) if known and not is_newer else end)
                elif is_newer:
                    self._known.pop(bucket, None)

    def _remember(self, bucket: tuple[str, str], end: float) -> None:
        if bucket not in self._known and len(self._known) >= MAX_PAUSES:
            del self._known[next(iter(self._known))]
        self._known[bucket] = _Pause(time.monotonic(), end)

    def end(self, call: Call, at: int) -> float:
        """Returns when the pause of one limit ends or has ended, or minus infinity."""
        bucket = call.limits[at], call.keys[at]
        known = self._known.get(bucket)
        return max(known.end if known else -math.inf, self._held.get(bucket, -math.inf))

    def denial(self, call: Call, delay: float = 0) -> Result | None:
        """Returns the denial of a call that would start inside a pause, after so many seconds."""
        now = time.monotonic()
        end, at = max(((self.end(call, at), at) for at, cost in enumerate(call.costs) if cost), default=(-math.inf, 0))
        if end <= now + delay:
            return None
        return call.denied_by(at, end - now, paused_for=end - now)
