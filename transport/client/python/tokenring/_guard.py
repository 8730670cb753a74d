"""What the WSGI and the ASGI middleware share."""

from __future__ import annotations

import enum
import json
import math
from collections.abc import Mapping, Sequence
from dataclasses import dataclass, field
from typing import Any, Final

from ._address import Proxies
from ._check import Call, Check, Key, Limits, Result, key_for
from ._core import LONGEST_WAIT, Core, duration
from ._errors import Error, Refused, Unavailable

RESULT = "tokenring.result"  # its name in the WSGI environ and the ASGI scope
LISTS = {"ratelimit", "ratelimit-policy"}  # headers to which each of several middlewares adds its limits
MAX_PENDING = 2000  # checks of one middleware; further requests get a 503


class Skip(enum.Enum):
    """The type of SKIP."""

    SKIP = enum.auto()


SKIP: Final = Skip.SKIP
"""`choose` returns it to let a request pass without a check. None is an error, so that a mistake is no bypass."""


class _Headers(dict[str, str]):
    """Has names in lower case, and finds them in any case."""

    def __missing__(self, name: str) -> str:
        if name == name.lower():
            raise KeyError(name)
        return self[name.lower()]

    def __contains__(self, name: object) -> bool:
        return isinstance(name, str) and super().__contains__(name.lower())

    def get(self, name: str, default: str | None = None) -> str | None:  # type: ignore[override]
        return super().get(name.lower(), default)


@dataclass(frozen=True, slots=True)
class Request:
    """What `choose` gets. address is the client's as a key. raw is the WSGI environ or the ASGI scope."""

    method: str
    path: str
    headers: Mapping[str, str] = field(repr=False)
    address: str
    raw: Mapping[str, Any] = field(repr=False)


@dataclass(frozen=True, slots=True)
class Refusal:
    """The response to a request whose application does not run."""

    status: int
    code: str
    message: str
    extra: Mapping[str, str] = field(default_factory=dict)

    def render(self) -> tuple[list[tuple[str, str]], bytes]:
        body = json.dumps({"error": {"code": self.code, "message": self.message}}, separators=(",", ":")).encode() + b"\n"
        headers = {"Content-Type": "application/json", "Content-Length": str(len(body)), "Cache-Control": "no-store", **self.extra}
        return list(headers.items()), body


class Guard:
    def __init__(self, core: Core, limit: Limits | None, chooses: bool, trusted_proxies: str | Sequence[str], client_ip_header: str) -> None:
        if limit is not None and chooses:
            raise TypeError("limit excludes choose: expected the limit in the Check that choose returns")
        self._core = core
        self._proxies = Proxies(trusted_proxies, client_ip_header)
        self.default = Check("default" if limit is None else limit)
        Call(self.default.limit, "key", 1, None, None)  # raises now for a wrong type
        self.pending: set[object] = set()  # its operations are atomic

    def request(self, method: str, path: str, headers: Mapping[str, str], peer: str, raw: Mapping[str, Any]) -> Request:
        # Frameworks route "post" as POST.
        return Request(method.upper(), path, _Headers(headers), self._proxies.key(peer, headers.get(self._proxies.header, "")), raw)

    def call(self, request: Request, check: object) -> Call:
        if not isinstance(check, Check):
            raise TypeError(f"choose returned {type(check).__name__}: expected a tokenring.Check or tokenring.SKIP")
        if len(self.pending) >= MAX_PENDING:
            raise _Overloaded()

        def key(chosen: Key | None) -> Key:
            """A client must not get past the limit with a key that is missing or too long."""
            if chosen is None or chosen == "":
                return request.address
            return key_for(chosen) if isinstance(chosen, str) else chosen

        keys = [key(one) for one in check.key] if isinstance(check.key, (list, tuple)) else key(check.key)  # type: ignore[arg-type]
        wait_ms = int(min(duration("max_wait", check.max_wait), LONGEST_WAIT) * 1000)
        return Call(check.limit, keys, check.cost, check.plan, check.anchor_day, dry_run=check.dry_run, max_wait_ms=wait_ms)

    def unchecked(self, error: Error) -> Result | Refusal:
        """Returns what becomes of a request whose check has failed."""
        passes = self._core.on_failure == "allow"
        if isinstance(error, _Overloaded):
            self._core.complain("requests get a 503", error)
            return Refusal(503, "unavailable", "too many requests are waiting for their check", {"Retry-After": "1"})
        if isinstance(error, Refused) and error.code == "invalid_argument":  # which a client may have provoked
            self._core.complain("requests get a 400, since their check is not valid", error)
            return Refusal(400, error.code, error.message)
        self._core.complain("rate limit check failed, so requests " + ("pass without a limit" if passes else "get a 503"), error)
        if passes:
            return Result(allowed=True, limit="", key="", degraded=True, headers={"X-RateLimit-Degraded": "true"})
        return Refusal(503, "unavailable", "the rate limit could not be checked")


class _Overloaded(Unavailable):
    def __init__(self) -> None:
        super().__init__(f"{MAX_PENDING} checks are pending", False)


def delay(call: Call, result: Result) -> float:
    """Returns the seconds until the tokens of an allowed request are there."""
    return 0 if "dry_run" in call.mode else result._body.get("wait_ms", 0) / 1000


def denial(result: Result) -> Refusal:
    retry = "" if result.retry_after is None else f": try again in {max(math.ceil(result.retry_after), 1)} s"
    return Refusal(429, "rate_limited", "too many requests" + retry)
