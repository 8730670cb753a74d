"""The request for a pause, and the pauses that a client knows of."""

from __future__ import annotations

import math
import threading
import time
from collections.abc import Mapping
from dataclasses import dataclass
from email.message import Message
from typing import cast

from ._check import Call, Keys, Limits, Result
from ._errors import duration
from ._retry_after import retry_after

LONGEST_PAUSE = 24 * 3600  # seconds; the limit's max_pause caps it further
LONGEST_HOLD = 600  # seconds for which a client pauses itself, since it does not know max_pause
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


@dataclass(frozen=True, slots=True)
class Held:
    """A pause of this client that no owner has confirmed. It denies checks, whatever the nodes would respond."""

    call: Call
    end: float

    def rest(self) -> Call:
        call = self.call
        return pause_call(call.limits, call.keys, max(self.end - time.monotonic(), 0), call.plan, call.anchor_day)


class Pauses:
    """Has the pauses that responses have shown, by limit and key: a pause holds for all plans."""

    def __init__(self) -> None:
        self._lock = threading.Lock()  # guards the changes of _known and _held
        self._known: dict[tuple[str, str], _Pause] = {}  # the oldest comes first
        self._held: dict[tuple[str, str], Held] = {}

    def hold(self, call: Call, began: float, capped: float = 0) -> float:
        """Returns the seconds that are left of the pause. capped is its length according to a node, if one has said."""
        held = Held(call, began + min(capped or cast(int, call.mode["pause_ms"]) / 1000, LONGEST_HOLD))
        with self._lock:
            self._held |= {bucket: held for bucket in call.buckets if self._held.get(bucket, held).end <= held.end}
            while len(self._held) > MAX_PAUSES:
                del self._held[next(iter(self._held))]
        return max(held.end - time.monotonic(), capped)

    def release(self, held: Held) -> None:
        with self._lock:
            self._held = {bucket: other for bucket, other in self._held.items() if other is not held}

    def holding(self, call: Call) -> Held | None:
        """Returns a held pause that denies a check."""
        if not self._held:
            return None
        found = (self._held.get(bucket) for bucket, cost in zip(call.buckets, call.costs) if cost)
        return next((held for held in found if held and held.end > time.monotonic()), None)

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
        return max(pause.end if pause else -math.inf for pause in (self._known.get(bucket), self._held.get(bucket)))

    def denial(self, call: Call, delay: float = 0) -> Result | None:
        """Returns the denial of a call that would start inside a pause, after so many seconds."""
        now = time.monotonic()
        end, at = max(((self.end(call, at), at) for at, cost in enumerate(call.costs) if cost), default=(-math.inf, 0))
        if end <= now + delay:
            return None
        return call.denied_by(at, end - now, paused_for=end - now)
