"""What the sync and the async client share: the rules of each operation, without I/O."""

from __future__ import annotations

import math
import random
import ssl
import threading
import time
from collections.abc import Sequence
from typing import Literal, cast
from urllib.parse import quote

from ._check import Call, Decision, Result, result_of, whole
from ._errors import Error, RateLimited, Refused, Unavailable, invalid, log
from ._nodes import Attempts, Nodes, Reply, Steps
from ._pacer import Pacer

Policy = Literal["allow", "deny", "raise"]

# More checks at once would only queue in the node or the event loop until they time out, and a flood would fail open.
# Charges and refunds have as many turns of their own, since an outage does not cut their queue short.
MAX_IN_FLIGHT = 32
MAX_COST = 1_000_000_000
LOG_EVERY = 10  # seconds between equal complaints
LONGEST_WAIT = 24 * 3600  # seconds that one check asks to wait; the limit's max_wait caps it

_HEADERS = {name.lower().encode(): name for name in (
    "RateLimit", "RateLimit-Policy", "Retry-After", "X-RateLimit-Limit", "X-RateLimit-Remaining", "X-RateLimit-Reset",
    "X-RateLimit-Degraded", "X-RateLimit-Shadow-Denied",
)}  # not X-RateLimit-Lease, with which a client could release its own slot


def duration(name: str, value: object) -> float:
    if not isinstance(value, (int, float)) or isinstance(value, bool):
        raise TypeError(f"{name}: expected a number of seconds, not {type(value).__name__}")
    if not value >= 0:
        raise ValueError(f"{name}: is {value}: expected a number of seconds that is not negative")
    return value


class Core:
    def __init__(self, urls: str | Sequence[str], token: str | None, timeout: float, on_failure: Policy, tls: ssl.SSLContext | None) -> None:
        if not 0 < duration("timeout", timeout) <= 3600:
            raise ValueError(f"timeout: is {timeout}: expected more than 0 and at most 3600 seconds")
        if on_failure not in ("allow", "deny", "raise"):
            raise ValueError(f'on_failure: is {on_failure!r}: expected "allow", "deny" or "raise"')
        self.nodes = Nodes(urls, token, timeout, tls)
        self.on_failure = on_failure
        self._pacer = Pacer()
        self._logged: dict[str, float] = {}
        self._settling = threading.Lock()  # guards Result._unsettled

    def complain(self, what: str, error: Error) -> None:
        """Logs an error that the caller does not see. An outage would give thousands per second."""
        kind, now = what + (error.code if isinstance(error, Refused) else ""), time.monotonic()
        if now >= self._logged.get(kind, -math.inf) + LOG_EVERY:
            self._logged[kind] = now
            log.error("%s: %s", what, error)

    def decide(self, call: Call, outages: int, held: bool = False) -> Steps[Result]:
        """Runs a call. outages is Nodes.outages from before it has queued. With held, the client looks after the lease."""
        try:
            if outages != self.nodes.outages and not call.settles:  # or each queued check would wait for its own timeout
                raise Unavailable("no node has responded to the checks before this one", False)
            result = yield from self._send(call, "details, release-on-close" if held else "details")
        except Unavailable as error:
            result = self._fail(call, error)
            call.note_takes(result, delivered=error.in_doubt)
        else:
            call.note_takes(result, delivered=True)
        return result

    def _send(self, call: Call, prefer: str) -> Steps[Result]:
        attempts, fields = Attempts(self.nodes), call.fields()
        if not call.changes:
            try:
                return _result((yield from attempts.repeat("POST", "/v1/check", fields, prefer)))
            except Unavailable as error:
                raise Unavailable(str(error), False) from None
        while not attempts.exhausted():
            lost = attempts.lost
            if reply := (yield from attempts.send("POST", "/v1/check", fields, prefer)):
                return _result(reply)
            if attempts.lost == lost:
                continue
            if call.settles:
                break
            # The take is in doubt. A dry run finds out whether it would be denied, and whether its limits allow a repeat.
            try:
                trial = _result((yield from attempts.repeat("POST", "/v1/check", fields | {"dry_run": True}, prefer)))
            except Refused:  # by a node that is too old for dry runs
                break
            repeatable = trial._body.get("repeatable")
            if not trial.allowed:
                trial.degraded |= not repeatable  # the lost take may have got the last tokens, and counts then
                return trial
            if not repeatable:
                break
        raise attempts.failure()

    def _fail(self, call: Call, error: Unavailable) -> Result:
        if call.if_unsent and not error.in_doubt:
            call.if_unsent()
        if self.on_failure == "raise":
            raise error
        if call.settles:  # each one, since it is lost usage
            log.error("a %s of %s for %s %s: %s", "charge" if "charge" in call.mode else "refund", ",".join(map(str, call.costs)),
                      ",".join(call.limits), "may not have been counted" if error.in_doubt else "was not counted", error)
        else:
            self.complain(f"rate limit check failed, so on_failure={self.on_failure} decides", error)
        return call.undecided(self.on_failure == "allow")

    def settlement(self, result: Result, used: int, limit: str | None) -> Call | None:
        """Returns the charge or refund that turns an estimate into the real cost, or None if none is due."""
        if not isinstance(result, Result):
            raise TypeError(f"estimate: expected the Result of a check, not {type(result).__name__}")
        if whole("used", used) < 0:
            raise invalid(f"used: is {used}: expected the tokens that were used, from 0 on")
        if used > MAX_COST:
            raise invalid(f"used: is {used}: expected at most {MAX_COST}")
        if limit is None and len(result.results) > 1:
            raise invalid("limit: is missing: expected the one to settle, of " + ", ".join(one.limit for one in result.results))
        with self._settling:
            takes = [take for take in result._unsettled if limit in (None, take.call.limits[take.at])]
            if len(takes) > 1:
                raise invalid(f"limit: the check has several keys for {limit!r}: expected charge() or refund() for each")
            if not takes:
                raise invalid("nothing to settle: expected the result of an allowed check of this limit, and only once")
            result._unsettled.remove(takes[0])
        if call := takes[0].settlement(used):
            call.if_unsent = lambda: result._unsettled.append(takes[0])
        return call

    def next_wait(self, call: Call, end: float) -> Call:
        """Sets how long the next check of wait() may reserve ahead. Even 1 ms makes a node refuse a limit that is no rate."""
        if not call.changes:
            raise invalid(f"cost: is {call.costs[0]}: expected at least 1 to wait for")
        call.mode["max_wait_ms"] = max(int(min(end - time.monotonic(), LONGEST_WAIT) * 1000), 1)
        return call

    def pause(self, call: Call, result: Result, end: float, denials: int) -> float:
        """Returns the sleep after a check of wait(): until the tokens are there, or until the next check."""
        left = max(end - time.monotonic(), 0)
        wait = result._body.get("wait_ms", 0) / 1000
        self._pacer.learn(call, result)
        if result.allowed and result.degraded and not wait:
            wait, reserved = self._pacer.reserve(call, left)
            if not reserved:
                result.allowed, result.retry_after = False, wait
                raise RateLimited(result)
        if result.allowed:
            return wait
        if result.retry_after is None or result.retry_after > left:
            raise RateLimited(result)
        # All denied callers get the same retry time, and most would be denied again.
        spread = min(result.retry_after / 20, 1) + 0.001 * (1 << min(denials, 8))
        return result.retry_after + random.uniform(0, min(spread, (left - result.retry_after) / 2))

    def lease(self, method: str, lease: str | None) -> Steps[bool]:
        """Renews (PUT) or releases (DELETE) a lease, and returns whether it was still valid."""
        if lease is None:  # of a denied or degraded result
            return False
        if not isinstance(lease, str) or not lease:
            raise TypeError("lease: expected the lease of an allowed check of a concurrency limit")
        attempts = Attempts(self.nodes)
        try:
            yield from attempts.repeat(method, "/v1/leases/" + quote(lease, safe=""))
        except Refused as error:
            if error.code != "not_found":
                raise
            return method == "DELETE" and attempts.lost > 0  # the lost request has released it
        return True

    def renew_held(self, lease: str) -> Steps[bool]:
        """Renews the lease of a running block, and returns whether to go on."""
        try:
            if not (yield from self.lease("PUT", lease)):
                return False  # release_held reports it
        except Error as error:
            self.complain("a slot could not be renewed, so others may take it", error)
        return True

    def release_held(self, lease: str) -> Steps[None]:
        """Releases the lease of a block that has ended. A failure must not replace the block's own result."""
        try:
            if not (yield from self.lease("DELETE", lease)):
                self.complain("a slot was lost before its work ended", Refused("not_found", "its lease has expired or was released"))
        except Error as error:
            self.complain("a slot could not be released, so it stays taken until its lease expires", error)


def deadline(timeout: float | None) -> float:
    return math.inf if timeout is None else time.monotonic() + duration("timeout", timeout)


def renewal_interval(result: Result) -> float:
    """Returns the seconds between renewals. One of them may fail."""
    parts = result._body.get("results") or [result._body]
    # Older nodes send no hold_ms. There, a bucket is full again when its newest lease expires.
    resets = [part.get("reset_after_ms", 0) for part in parts if "lease" in part]
    return max(result._body.get("hold_ms", min(resets or [0])), 100) / 3000


def _result(reply: Reply) -> Result:
    headers = {_HEADERS[lower]: value.decode("latin-1") for name, value in reply.headers.raw if (lower := name.lower()) in _HEADERS}
    return result_of(cast(Decision, reply.body), headers)
