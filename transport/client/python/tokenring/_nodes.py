"""The nodes of a client, their health, and one request with failover.

This module and _core do no I/O. Their generators yield what is to be done, and Client and AsyncClient do it.
"""

from __future__ import annotations

import itertools
import json
import random
import re
import ssl
import time
from collections.abc import Generator, Iterator, Sequence
from dataclasses import dataclass
from typing import TypeVar

import httpx

from ._check import Fields
from ._errors import Refused, Unavailable, invalid, log

PROBE_EVERY = 1.0  # seconds between probes of a node that has failed
KEEP_ALIVE = 30  # seconds; a node closes idle connections later
MAX_BODY = 64 << 10  # bytes that a node reads
_TIMED_OUT = "timed out"


@dataclass(slots=True)
class Spawn:
    """A step that runs other steps in the background."""

    steps: Steps[None]


@dataclass(slots=True)
class Send:
    """A step that gets the response to a request, or an exception."""

    request: httpx.Request
    seconds: float


@dataclass(slots=True)
class Response:
    status: int
    headers: httpx.Headers
    body: bytes


T = TypeVar("T")
Steps = Generator[Send | Spawn, Response | None, T]


class _Node:
    def __init__(self, url: str) -> None:
        expected = "expected the HTTP port of a node, such as http://127.0.0.1:8080"
        if "@" in url or "?" in url:  # the message must not repeat a secret
            raise ValueError("urls: a URL has a user or a query: expected a token in the argument token")
        try:
            parsed = httpx.URL(url)
        except httpx.InvalidURL as error:
            raise ValueError(f"urls: {error}: {expected}") from None
        if parsed.scheme not in ("http", "https") or not parsed.host or parsed.fragment or (parsed.port or 0) > 65535:
            raise ValueError(f"urls: {url!r} is not valid: {expected}")
        self.url = str(parsed).rstrip("/")
        if self.url.endswith("/v1/check"):
            raise ValueError(f"urls: {url!r} has the path of the API: {expected}")
        self.check_url = httpx.URL(self.url + "/v1/check")
        self.up = False  # it has responded, and has not failed since
        self.probe_at = 0.0
        self.reported = False  # its failure is logged

    def report(self, trouble: str) -> None:
        """Logs the first failure. Failover would hide a wrong URL."""
        if not self.reported:
            self.reported = True
            log.warning("%s is left out until it responds: %s", self.url, trouble)


class Nodes:
    """Threads share it without a lock: a race costs at most an extra probe."""

    def __init__(self, urls: str | Sequence[str], token: str | None, timeout: float, tls: ssl.SSLContext | None) -> None:
        listed = urls.split(",") if isinstance(urls, str) else urls
        if not isinstance(listed, (list, tuple)) or not listed or not all(isinstance(url, str) for url in listed):
            raise ValueError('urls: expected a list of at least one URL, such as ["http://127.0.0.1:8080"]')
        self._all = [_Node(url.strip()) for url in listed]
        self._turns = itertools.count(random.randrange(len(listed)))
        self.timeout = timeout
        secure = any(node.check_url.scheme == "https" for node in self._all)  # loading the CAs takes a while
        self.tls = tls or (ssl.create_default_context() if secure else ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT))
        self.limits = httpx.Limits(max_keepalive_connections=len(listed), keepalive_expiry=KEEP_ALIVE)
        self.outages = 0  # calls that have timed out on all nodes
        self.headers = {"Content-Type": "application/json", "User-Agent": "tokenring-python"}
        if token:
            if not isinstance(token, str) or not re.fullmatch("[ -~]+", token.strip()):
                raise ValueError("token: expected a string of printable ASCII characters")
            self.headers["Authorization"] = "Bearer " + token.strip()  # as read from a file

    def in_turn(self) -> list[_Node]:
        """Returns all nodes. Those that are up come first, and take turns."""
        up = [node for node in self._all if node.up]
        first = up or self._all
        at = next(self._turns) % len(first)
        return first[at:] + first[:at] + [node for node in self._all if node not in first]

    def revive(self) -> Iterator[Spawn]:
        """Probes the nodes that are down in the background, so that no call waits for them."""
        for node in self._all:
            if not node.up and (now := time.monotonic()) >= node.probe_at:
                node.probe_at = now + self.timeout + PROBE_EVERY  # in case its event loop ends first
                yield Spawn(self._revive(node))

    def _revive(self, node: _Node) -> Steps[None]:
        if trouble := (yield from self.probe(node, self.timeout / 4)):
            node.probe_at = time.monotonic() + PROBE_EVERY
            node.report(trouble)

    def probe(self, node: _Node, seconds: float) -> Steps[str | None]:
        """Returns why the node is not ready, or None."""
        try:
            response = yield Send(httpx.Request("GET", node.url + "/readyz"), seconds)
        except Exception as error:
            return _describe(error)
        assert response is not None
        node.up = response.status == 200
        return None if node.up else f"not ready, or no HTTP port of a node: status {response.status}"


@dataclass(slots=True)
class Reply:
    body: dict[str, object]
    headers: httpx.Headers


class Attempts:
    """The requests of one call, which share one timeout."""

    def __init__(self, nodes: Nodes) -> None:
        self._nodes = nodes
        self._left = nodes.in_turn()
        self._end = time.monotonic() + nodes.timeout
        self._troubles: list[str] = []
        self._timed_out = self._second_chance = False
        self.lost = 0  # requests that a node may have applied

    def exhausted(self) -> bool:
        return not self._left or time.monotonic() >= self._end

    def failure(self) -> Unavailable:
        if self.exhausted() and self._timed_out:
            self._nodes.outages += 1
        return Unavailable("; ".join(self._troubles) or _TIMED_OUT, self.lost > 0)

    def _patience(self) -> float:
        left = self._end - time.monotonic()
        return min(left, self._nodes.timeout / 4) if len(self._left) > 1 else left

    def send(self, method: str, path: str, fields: Fields | None = None, prefer: str = "") -> Steps[Reply | None]:
        """Sends a request to the next node. It returns None if that node has failed, and then moves on."""
        content = json.dumps(fields, separators=(",", ":")).encode() if fields else b""
        if len(content) > MAX_BODY:
            raise invalid(f"the check has {len(content)} bytes: expected at most {MAX_BODY}")
        node = self._left[0]
        # A probe cannot be in doubt, so it goes first to a node that may have stalled.
        if not node.up and len(self._left) > 1 and (trouble := (yield from self._nodes.probe(node, self._patience()))):
            self._fail(trouble, lost=False)
            return None
        url: httpx.URL | str = node.check_url if path == "/v1/check" else node.url + path
        headers = {**self._nodes.headers, "Prefer": prefer} if prefer else self._nodes.headers
        try:
            response = yield Send(httpx.Request(method, url, content=content, headers=headers), self._patience())
        except Exception as error:
            self._fail(_describe(error), lost=not _is_unsent(error))
            return None
        assert response is not None
        status, body = response.status, _parse(response.body)
        refusal = body.get("error")
        code, message = (refusal.get("code"), refusal.get("message")) if isinstance(refusal, dict) else (None, None)
        if 400 <= status < 500 and code and not (fields and code == "not_found"):  # as from the admin port
            node.up |= code != "not_found"
            raise Refused(str(code), str(message))
        if status not in (200, 429) or not (isinstance(body.get("allowed"), bool) if fields else "status" in body):
            detail = f": {message!s:.200}" if message else ""
            self._fail(f"status {status}, and no response of a node's HTTP port{detail}", lost=not 300 <= status < 500)
            return None
        node.up, node.reported = True, False
        yield from self._nodes.revive()
        return Reply(body, response.headers)

    def _fail(self, trouble: str, lost: bool) -> None:
        node = self._left.pop(0)
        node.up, node.probe_at = False, time.monotonic() + PROBE_EVERY
        self._troubles.append(f"{node.url}: {trouble}")
        self.lost += lost
        self._timed_out |= trouble == _TIMED_OUT
        if self._left:
            node.report(trouble)
        elif lost and not self._timed_out and not self._second_chance:  # a load balancer has other nodes
            self._left, self._second_chance = [node], True

    def repeat(self, method: str, path: str, fields: Fields | None = None, prefer: str = "") -> Steps[Reply]:
        """Sends a request that is harmless to repeat, until a node responds."""
        while not self.exhausted():
            if reply := (yield from self.send(method, path, fields, prefer)):
                return reply
        raise self.failure()


def _parse(text: bytes) -> dict[str, object]:
    try:
        body = json.loads(text)
    except (ValueError, RecursionError):
        return {}
    return body if isinstance(body, dict) else {}


def _is_unsent(error: Exception) -> bool:
    handshake = isinstance(error, ssl.SSLError) and getattr(error, "reason", "") in ("CERTIFICATE_VERIFY_FAILED", "WRONG_VERSION_NUMBER")
    return handshake or isinstance(error, (httpx.ConnectError, httpx.ConnectTimeout))


def _describe(error: Exception) -> str:
    if isinstance(error, httpx.TimeoutException):
        return _TIMED_OUT
    if _is_unsent(error):
        return f"cannot connect: {error}"
    return f"no response of a node's HTTP port, or one with TLS: {str(error) or type(error).__name__}"
