"""The request for a pause, and the pauses that a client knows of."""

from __future__ import annotations

import math
import re
import threading
import time
from dataclasses import dataclass
from datetime import timezone
from email.utils import parsedate_to_datetime

from ._check import Call, Keys, Limits, Result
from ._errors import duration

LONGEST_PAUSE = 24 * 3600  # seconds; the limit's max_pause caps it further
MAX_PAUSES = 4096


def pause_call(limit: Limits, key: Keys, length: object, plan: str | None, anchor_day: int | None) -> Call:
    """Returns the request for a pause. Its cost is 0, so that it cannot take a token at any node."""
    call = Call(limit, key, 0, plan, anchor_day)
    if length is None:
        raise TypeError('duration: is None: expected seconds, or a Retry-After header with a default, as in headers.get("Retry-After", 1)')
    seconds = _retry_after(length) if isinstance(length, str) else duration("duration", length)
    call.mode["pause_ms"] = math.ceil(round(min(seconds, LONGEST_PAUSE) * 1000, 6))  # 2.007 * 1000 exceeds 2007
    return call


def _retry_after(header: str) -> float:
    """Returns the seconds that a Retry-After header asks for. Some vendors send fractions."""
    if re.fullmatch(r"[0-9]+(\.[0-9]+)?", header.strip()):
        return float(header)
    try:
        date = parsedate_to_datetime(header)
    except (ValueError, OverflowError):
        raise ValueError(f"duration: is {header[:64]!r}: expected a Retry-After header, with seconds from 0 on or an HTTP date") from None
    return max(date.replace(tzinfo=date.tzinfo or timezone.utc).timestamp() - time.time(), 0)


@dataclass(frozen=True, slots=True)
class _Pause:
    seen: float  # on the monotonic clock
    end: float


class Pauses:
    """Has the pauses that responses have shown, by limit and key: a pause holds for all plans."""

    def __init__(self) -> None:
        self._lock = threading.Lock()  # guards the changes of _known
        self._known: dict[tuple[str, str], _Pause] = {}  # the oldest comes first

    def learn(self, call: Call, result: Result, sent: float) -> None:
        """Takes the response to a request that was sent at that time."""
        if not (result.paused_for or self._known):
            return
        granted = result.allowed and not result.degraded and not call.settles
        with self._lock:
            for bucket, cost, part in zip(zip(call.limits, call.keys), call.costs, call.parts(result)):
                known = self._known.get(bucket)
                is_newer = not part.degraded and (known is None or sent > known.seen)  # responses can overtake each other
                starts_inside = granted and cost > 0 and result._body.get("wait_ms", 0) / 1000 < part.paused_for  # as in shadow mode
                if part.paused_for and not starts_inside:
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
        known = self._known.get((call.limits[at], call.keys[at]))
        return known.end if known else -math.inf

    def denial(self, call: Call, delay: float = 0) -> Result | None:
        """Returns the denial of a call that would start inside a pause, after so many seconds."""
        now = time.monotonic()
        end, at = max(((self.end(call, at), at) for at, cost in enumerate(call.costs) if cost), default=(-math.inf, 0))
        if end <= now + delay:
            return None
        return call.denied_by(at, end - now, paused_for=end - now)
