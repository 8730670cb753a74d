"""What the middleware and the framework integrations share: from the choice of a check to the end of its handler."""

from __future__ import annotations

import asyncio
import inspect
import json
import math
import re
import sys
import time
import weakref
from collections.abc import Awaitable, Callable, Iterable, Iterator, Mapping, MutableMapping, Sequence
from contextvars import Context, ContextVar
from dataclasses import dataclass, field, replace
from typing import Any, Protocol, TypeVar, runtime_checkable

from ._abandoned import outlast
from ._async import AsyncClient
from ._check import Call, Check, Key, Limits, Result, key_for
from ._core import Core
from ._errors import Error, Refused, duration
from ._steps import Steps
from ._sync import Client
from ._wait import LONGEST_WAIT

VERDICT = "tokenring.verdict"  # its name in the WSGI environ and the ASGI scope
LISTS = {"ratelimit", "ratelimit-policy"}  # headers to which each of several checks adds its limits
_LIMIT_NAME = re.compile("[A-Za-z0-9][A-Za-z0-9._-]{0,63}")

Counts = Callable[[int], bool]
AnyClient = TypeVar("AnyClient", Client, AsyncClient)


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


@dataclass(slots=True)
class Verdict:
    """What the checks in front of a request's handler share, so that the earlier ones refund their quotas if a later one refuses it."""

    refusal: int | None = None  # the status with which the latest check has refused the request
    at: float = 0  # when it has decided, on the monotonic clock

    def decide(self, refusal: int | None) -> None:
        self.refusal, self.at = refusal, time.monotonic()

    def is_response(self, status: int) -> bool:
        """A program may send a refusal in its own form. With any other status, such as a redirect, it may have served the request."""
        return self.refusal is not None and status in (self.refusal, 402, 403, 429, 503)


asgi_verdict: ContextVar[Verdict] = ContextVar(VERDICT)  # for Django and WSGI below ASGI middleware, whose environ lacks the scope


def verdict_of(environ: MutableMapping[str, Any]) -> Verdict:
    verdict: Verdict = environ.setdefault(VERDICT, asgi_verdict.get(Verdict()))
    return verdict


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
        return Check(self.check.limit, key, cost=self.check.cost)


def signature(function: Callable[..., object]) -> inspect.Signature:
    """Tolerates annotations whose types are imported only under TYPE_CHECKING."""
    if sys.version_info >= (3, 14):
        from annotationlib import Format
        return inspect.signature(function, annotation_format=Format.FORWARDREF)
    return inspect.signature(function)


def accepts(function: Callable[..., object], arguments: int) -> bool:
    """Whether a function can be called with so many arguments."""
    try:
        signature(function).bind(*range(arguments))
    except TypeError:
        return False
    except ValueError:  # some built-in functions have no signature
        pass
    return True


class _Bill:
    """Decides once what a request's check refunds."""

    def __init__(self, rule: Rule, verdict: Verdict, result: Result) -> None:
        self._counts, self._verdict, self._result = rule.counts, verdict, result
        self._open = result.allowed
        verdict.decide(None if result.allowed else 429)

    def refund(self, core: Core, status: int) -> Steps[None] | None:
        """Returns the refund that is due for a response, if any."""
        if not self._open:
            return None
        self._open = False
        counts = self._counts(status) if self._counts else True
        if not isinstance(counts, bool):  # a function that returns nothing would turn the limit off
            raise TypeError(f"counts returned {type(counts).__name__}: expected True or False")
        if counts:
            if not self._verdict.is_response(status):
                return None
            # Only quotas bill, and have a period. Rates and windows guard against floods, also of refused requests.
            takes, refunded = self._result._unsettled, core.settlements.refunded_since(self._verdict.at)
            takes[:] = [take if take.period and take.call.buckets[take.at] not in refunded else replace(take, refundable=False) for take in takes]
        return core.settlements.refund_takes(self._result)


class Admission:
    """A request whose check has a result. Its handler runs if that allows it."""

    def __init__(self, client: Client, rule: Rule, check: object, address: str, verdict: Verdict) -> None:
        """Checks the request, and raises Refusal if it gets an error."""
        self._client = client
        self.release: Callable[[], None] = lambda: None  # of the slots; it may be called twice
        call = _call(client._core, check, address, verdict)
        try:
            self.result, self.release = client._hold(call)
        except Error as error:
            self.result = _unchecked(client._core, call, error, verdict)
        self._bill = _Bill(rule, verdict, self.result)
        if seconds := _delay(call, self.result):
            time.sleep(seconds)

    def responded(self, status: int) -> None:
        """Refunds what does not count. Only the first call has an effect."""
        if refund := self._bill.refund(self._client._core, status):
            self._client._run(refund)

    def release_after(self, threads: list[Context]) -> None:
        self._client._run(outlast(threads))
        self.release()


class AsyncAdmission:
    """Admission for asyncio. Its refund and its release are tasks, which go on if the request is cancelled."""

    def __init__(self, client: AsyncClient, bill: _Bill, result: Result, release: Callable[[], Awaitable[None]] | None) -> None:
        self._client, self._bill, self._release = client, bill, release
        self.result = result

    @classmethod
    async def of(cls, client: AsyncClient, rule: Rule, check: object, address: str, verdict: Verdict) -> AsyncAdmission:
        call = _call(client._core, check, address, verdict)
        try:
            result, release = await client._hold(call)
        except Error as error:
            result = _unchecked(client._core, call, error, verdict)
        if seconds := _delay(call, result):
            await asyncio.sleep(seconds)
        return cls(client, _Bill(rule, verdict, result), result, release if result.lease else None)

    def responded(self, status: int) -> asyncio.Task[None] | None:
        refund = self._bill.refund(self._client._core, status)
        return self._client._spawn(self._client._finish(self._client._run(refund))) if refund else None

    def release_after(self, threads: list[Context]) -> asyncio.Task[None] | None:
        """Only the first call has an effect."""
        async def run(release: Callable[[], Awaitable[None]]) -> None:
            await self._client._run(outlast(threads))
            await release()

        release, self._release = self._release, None
        return self._client._spawn(run(release)) if release else None


def _call(core: Core, check: object, address: str, verdict: Verdict) -> Call:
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
        raise _invalid(core, error, verdict) from None


def _invalid(core: Core, error: Refused, verdict: Verdict) -> Refusal:
    verdict.decide(400)
    core.sender.complain("requests get a 400, since their check is not valid", error)
    return Refusal(400, error.code, error.message)


def _unchecked(core: Core, call: Call, error: Error, verdict: Verdict) -> Result:
    """Returns the result of a request whose check has failed, or raises Refusal."""
    if isinstance(error, Refused) and error.code == "invalid_argument":  # which a client may have provoked
        raise _invalid(core, error, verdict) from None
    passes = core.settings.on_failure == "allow"
    core.sender.complain("rate limit check failed, so requests " + ("pass without a limit" if passes else "get a 503"), error)
    if not passes:
        verdict.decide(503)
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
