"""What the middleware and the framework integrations share: from the choice of a check to the end of its handler."""

from __future__ import annotations

import asyncio
import enum
import inspect
import json
import math
import re
import time
import weakref
from collections.abc import Awaitable, Callable, Iterable, Iterator, Mapping, Sequence
from dataclasses import dataclass, field, replace
from typing import Any, Final, Protocol, TypeVar, runtime_checkable

from ._async import AsyncClient
from ._check import Call, Check, Key, Limits, Result, key_for
from ._core import Core
from ._errors import Error, Refused, duration
from ._steps import Steps
from ._sync import Client
from ._wait import LONGEST_WAIT

RESULT = "tokenring.result"  # its name in the WSGI environ and the ASGI scope
LISTS = {"ratelimit", "ratelimit-policy"}  # headers to which each of several checks adds its limits
_LIMIT_NAME = re.compile("[A-Za-z0-9][A-Za-z0-9._-]{0,63}")

Counts = Callable[[int], bool]
AnyClient = TypeVar("AnyClient", Client, AsyncClient)


class Skip(enum.Enum):
    """The type of SKIP."""

    SKIP = enum.auto()


SKIP: Final = Skip.SKIP
"""`choose` returns it to let a request pass without a check. None is an error, so that a mistake is no bypass."""


@dataclass(frozen=True, slots=True)
class Request:
    """What `choose` gets. address is the client's as a key. raw is the WSGI environ or the ASGI scope."""

    method: str
    path: str
    headers: Mapping[str, str] = field(repr=False)
    address: str
    raw: Mapping[str, Any] = field(repr=False)


class Refusal(Exception):
    """The response to a request whose handler does not run."""

    def __init__(self, status: int, code: str, message: str, extra: Mapping[str, str] | None = None) -> None:
        super().__init__(status, code, message, extra)
        self.status, self.message, self.extra = status, message, extra or {}
        self.body = json.dumps({"error": {"code": code, "message": message}}, separators=(",", ":")).encode() + b"\n"
        self.headers = {"Content-Type": "application/json", "Content-Length": str(len(self.body)), "Cache-Control": "no-store", **self.extra}


def denial(result: Result) -> Refusal:
    retry = "" if result.retry_after is None else f": try again in {max(math.ceil(result.retry_after), 1)} s"
    return Refusal(429, "rate_limited", "too many requests" + retry, result.headers)


def headers_to_add(result: Result, present: Iterable[tuple[str, str]]) -> list[tuple[str, str]]:
    """Returns the headers of a result for a response. Those of the application or of an inner check stay."""
    own = {(name.lower(), value if name.lower() in LISTS else "") for name, value in present}
    return [(name, value) for name, value in result.headers.items() if (name.lower(), value if name.lower() in LISTS else "") not in own]


@runtime_checkable
class StandIn(Protocol):
    """A client that can be both, as tokenring.testing.FakeClient."""

    def _stand_in_for(self, kind: type[AnyClient]) -> AnyClient: ...


def expect_client(client: object, kind: type[AnyClient]) -> AnyClient:
    if isinstance(client, kind):
        return client
    if isinstance(client, StandIn) and isinstance(stand_in := client._stand_in_for(kind), kind):
        return stand_in
    raise TypeError(f"client: expected a tokenring.{kind.__name__}, not {type(client).__name__}")


class Rule:
    """The arguments of a middleware or of a limited route. Wrong ones raise here, so at startup."""

    def __init__(
        self, limit: Limits | None, *, choose: object = None, counts: Counts | None = None, key: object = None, cost: int | Sequence[int] = 1,
    ) -> None:
        for name, value in ("choose", choose), ("counts", counts), ("key", key):
            if value is not None and not callable(value):
                raise TypeError(f"{name}: expected a function, not {type(value).__name__}")
        if counts and (inspect.iscoroutinefunction(counts) or not accepts(counts, 1)):
            raise TypeError("counts: expected a function that takes the status of the response, and is not async")
        if choose and (limit is not None or key or cost != 1):
            raise TypeError("choose excludes limit, key and cost: expected them in the Check that choose returns")
        self.check = Check("default" if limit is None else limit, cost=cost)
        self.counts = counts
        for name in Call(self.check.limit, "key", cost, None, None).limits:
            if not _LIMIT_NAME.fullmatch(name):
                raise ValueError(f'limit: {name!r} is not the name of a limit: expected one such as "api", '
                                 "whose rate is defined on the nodes, in the limits file or with `tokenring limits set`")

    def with_key(self, key: Any) -> Check:
        return replace(self.check, key=key)


def accepts(function: Callable[..., object], arguments: int) -> bool:
    """Whether a function can be called with so many arguments."""
    try:
        inspect.signature(function).bind(*range(arguments))
    except TypeError:
        return False
    except ValueError:  # some built-in functions have no signature
        pass
    return True


class Admission:
    """A request whose check has a result. Its handler runs if that allows it."""

    def __init__(self, client: Client, rule: Rule, check: object, address: str) -> None:
        """Checks the request, and raises Refusal if it gets an error."""
        self._client, self._counts = client, rule.counts
        self.release: Callable[[], None] = lambda: None  # of the slots; it may be called twice
        call = _call(client._core, check, address)
        try:
            self.result, self.release = client._hold(call)
        except Error as error:
            self.result = _unchecked(client._core, call, error)
        if seconds := _delay(call, self.result):
            time.sleep(seconds)

    def responded(self, status: int) -> None:
        """Refunds the check unless its response counts. Only the first call has an effect."""
        counts, self._counts = self._counts, None
        if counts:
            self._client._run(_refund_unless(counts(status), self._client._core, self.result))


class AsyncAdmission:
    """Admission for asyncio."""

    def __init__(self, client: AsyncClient, rule: Rule, result: Result, release: Callable[[], Awaitable[None]]) -> None:
        self._client, self._counts = client, rule.counts
        self.result, self.release = result, release

    @classmethod
    async def of(cls, client: AsyncClient, rule: Rule, check: object, address: str) -> AsyncAdmission:
        call = _call(client._core, check, address)
        try:
            result, release = await client._hold(call)
        except Error as error:
            return cls(client, rule, _unchecked(client._core, call, error), lambda: asyncio.sleep(0))
        if seconds := _delay(call, result):
            await asyncio.sleep(seconds)
        return cls(client, rule, result, release)

    async def responded(self, status: int) -> None:
        counts, self._counts = self._counts, None
        if counts:
            await self._client._finish(self._client._run(_refund_unless(counts(status), self._client._core, self.result)))


def _refund_unless(counts: object, core: Core, result: Result) -> Steps[None]:
    if not isinstance(counts, bool):  # a function that returns nothing would turn the limit off
        raise TypeError(f"counts returned {type(counts).__name__}: expected True or False")
    if not counts:
        yield from core.settlements.refund_takes(result)


def _call(core: Core, check: object, address: str) -> Call:
    if not isinstance(check, Check):
        raise TypeError(f"choose returned {type(check).__name__}: expected a tokenring.Check or tokenring.SKIP")

    def key(chosen: Key | None) -> Key:
        """A client must not get past the limit with a key that is missing or too long."""
        if chosen is None or chosen == "":
            return key_for(address)
        return key_for(chosen) if isinstance(chosen, str) else chosen

    keys = [key(one) for one in check.key] if isinstance(check.key, (list, tuple)) else key(check.key)  # type: ignore[arg-type]
    wait_ms = int(min(duration("max_wait", check.max_wait), LONGEST_WAIT) * 1000)
    try:
        return Call(check.limit, keys, check.cost, check.plan, check.anchor_day, dry_run=check.dry_run, max_wait_ms=wait_ms)
    except Refused as error:
        raise _invalid(core, error) from None


def _invalid(core: Core, error: Refused) -> Refusal:
    core.sender.complain("requests get a 400, since their check is not valid", error)
    return Refusal(400, error.code, error.message)


def _unchecked(core: Core, call: Call, error: Error) -> Result:
    """Returns the result of a request whose check has failed, or raises Refusal."""
    if isinstance(error, Refused) and error.code == "invalid_argument":  # which a client may have provoked
        raise _invalid(core, error) from None
    passes = core.settings.on_failure == "allow"
    core.sender.complain("rate limit check failed, so requests " + ("pass without a limit" if passes else "get a 503"), error)
    if not passes:
        raise Refusal(503, "unavailable", "the rate limit could not be checked") from None
    result = call.undecided(True)
    call.note_takes(result, delivered=False)
    result._unsettled[:] = [replace(take, refused=True) for take in result._unsettled]
    return result


def _delay(call: Call, result: Result) -> float:
    """Returns the seconds until the tokens of an allowed request are there."""
    return 0 if "dry_run" in call.mode else result._body.get("wait_ms", 0) / 1000


class HeldBody:
    """A WSGI response that calls a function at its end."""

    def __init__(self, body: Iterable[bytes], end: Callable[[], None]) -> None:
        self._body = body
        self._end = weakref.finalize(self, end)  # also if other middleware drops the response without closing it

    def __iter__(self) -> Iterator[bytes]:
        for chunk in self._body:  # `yield from` would close the body a second time
            yield chunk
        self._end()

    def close(self) -> None:
        try:
            if close := getattr(self._body, "close", None):
                close()
        finally:
            self._end()
