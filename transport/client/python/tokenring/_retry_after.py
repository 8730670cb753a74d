"""How long a vendor's 429 asks callers to wait. The text comes from the vendor, so none of it raises. The Go client has the same rule."""

from __future__ import annotations

import re
import time
from collections.abc import Iterable
from datetime import timezone
from email.utils import parsedate_to_datetime

DEFAULT_PAUSE = 1  # seconds, if no header is usable
ABSURD_PAUSE = 366 * 24 * 3600  # seconds; the shortest time that counts as a mistake, such as a Unix time in place of seconds

_NUMBER = re.compile(r"\+?([0-9]+(\.[0-9]*)?|\.[0-9]+)([eE][+-]?[0-9]+)?")


def retry_after(headers: Iterable[tuple[object, object]], fallback: float = DEFAULT_PAUSE) -> float:
    """Returns the seconds in retry-after-ms, or else in Retry-After, as a number or as a date."""
    first: dict[str, str] = {}
    for name, value in headers:
        first.setdefault(_text(name).lower(), _text(value))
    for name, unit in ("retry-after-ms", 0.001), ("retry-after", 1):
        text = first.get(name, "")
        if _NUMBER.fullmatch(text) and float(text) * unit < ABSURD_PAUSE:
            return float(text) * unit
    end, now = _date(first.get("retry-after", "")), _date(first.get("date", ""))  # the vendor's clock may differ from ours
    if end is None:
        return fallback
    seconds = end - (time.time() if now is None else now)
    return seconds if 0 < seconds < ABSURD_PAUSE else fallback


def pause_after(status: int, headers: Iterable[tuple[object, object]]) -> float:
    """Returns the seconds of the pause that a response calls for, or 0. A 503 without a time may come from a single failed server."""
    if status == 429:
        return retry_after(headers)
    return retry_after(headers, 0) if status == 503 else 0


def _text(value: object) -> str:
    if isinstance(value, (list, tuple)) and value:  # of a repeated header
        value = value[0]
    return (value.decode("latin-1") if isinstance(value, bytes) else str(value)).strip()


def _date(text: str) -> float | None:
    try:
        date = parsedate_to_datetime(text)
        return date.replace(tzinfo=date.tzinfo or timezone.utc).timestamp()
    except Exception:  # what malformed text raises depends on the version of Python
        return None
