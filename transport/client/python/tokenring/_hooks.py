"""The rules of event_hooks(). The hooks are below the retries of a vendor's SDK, so each attempt waits. They fit httpx and httpx2."""

from __future__ import annotations

from collections.abc import Callable, Mapping, MutableMapping
from typing import Any, Protocol

from ._check import RESULT, SKIP, Call, Check, Key, Limits, Result, Skip
from ._core import Core
from ._errors import Error, duration
from ._pauses import pause_call
from ._retry_after import pause_after
from ._steps import Steps
from ._turns import Turns
from ._wait import Waiter

_TURN = "tokenring.turn"  # the extension of a request with its call and result, or None if it was skipped

Choose = Callable[[Any], Check | Skip]  # it gets the request of the program's HTTP library
EventHooks = dict[str, list[Callable[[Any], object]]]


class _URL(Protocol):
    netloc: bytes


class _Request(Protocol):
    url: _URL
    extensions: MutableMapping[str, tuple[Call, Result] | None]


class _Response(Protocol):
    request: _Request
    status_code: int
    headers: Mapping[str, str]
    extensions: MutableMapping[str, object]


class Hooks:
    def __init__(self, limit: Limits | None, key: Key | None, choose: Choose | None, timeout: float | None) -> None:
        if choose is not None and not callable(choose):
            raise TypeError(f"choose: expected a function, not {type(choose).__name__}")
        if choose and (limit is not None or key is not None):
            raise TypeError("choose excludes limit and key: expected them in the Check that choose returns")
        check = Check("default" if limit is None else limit, key)
        _call(check, "host")  # raises at startup, where no SDK takes it for a connection error
        self._choose: Choose = choose or (lambda request: check)
        self._timeout = None if timeout is None else duration("timeout", timeout)

    def before(self, core: Core, turns: Turns, request: _Request) -> Steps[None]:
        request.extensions[_TURN] = None
        check = self._choose(request)
        if check is SKIP:
            return
        call = _call(check, request.url.netloc.decode())
        result = yield from Waiter(core, turns, call, check.max_wait or self._timeout).wait()
        request.extensions[_TURN] = call, result

    def after(self, core: Core, response: _Response) -> Steps[None]:
        """It is no generator, so that it raises even if nobody awaits the hook."""
        if _TURN not in response.request.extensions:
            raise TypeError("the request has not waited: expected both hooks, and for a sync HTTP client those of a tokenring.Client")
        return _pause_if_refused(core, response)


def _call(check: Check, host: str) -> Call:
    if not isinstance(check, Check):
        raise TypeError(f"choose returned {type(check).__name__}: expected a tokenring.Check or tokenring.SKIP")
    if check.dry_run or check.anchor_day is not None:
        raise TypeError("choose returned dry_run or anchor_day: expected only limit, key, cost, plan and max_wait")
    key: Any = host if check.key is None else check.key  # Call checks its type
    return Call(check.limit, key, check.cost, check.plan, None)


def _pause_if_refused(core: Core, response: _Response) -> Steps[None]:
    turn = response.request.extensions[_TURN]
    if turn is None:
        return
    call, result = turn
    response.extensions[RESULT] = result
    seconds = pause_after(response.status_code, response.headers.items())
    may_pause = result._body.get("can_pause") or not result.node  # only a node knows whether a limit has max_pause
    if seconds and may_pause:
        try:
            yield from core.pause(pause_call(call.limits, call.keys, seconds, call.plan, None))
        except Error as error:
            core.sender.complain("the key was not paused after a 429 or 503", error)
