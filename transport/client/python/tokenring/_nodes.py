"""The nodes of a client and their health. Each address of a URL's host is a node."""

from __future__ import annotations

import ipaddress
import itertools
import os
import random
import re
import socket
import ssl
import threading
import time
from collections.abc import Callable, Container, Iterator, Sequence
from dataclasses import dataclass
from urllib.parse import quote, urlsplit

from ._breaker import Breaker
from ._errors import log
from ._http import Endpoint, Exchange, Message, Response
from ._steps import Await, Sleep, Spawn, Steps, Timer, start_thread

PROBE_EVERY = 1.0  # seconds between probes of a node that has failed while others respond
PROBE_PAUSE = 0.2  # seconds between the probes of a node while the breaker is open
RESOLVE_EVERY = 30.0  # seconds between lookups of a name; after a failure it is PROBE_EVERY
TIMED_OUT = "timed out"


@dataclass(frozen=True, slots=True)
class URL:
    secure: bool
    host: str
    port: int
    authority: str
    path: str

    def __str__(self) -> str:
        return f"{'https' if self.secure else 'http'}://{self.authority}{self.path}"


def parse_urls(urls: str | Sequence[str]) -> list[URL]:
    listed = urls.split(",") if isinstance(urls, str) else urls
    if not isinstance(listed, (list, tuple)) or not listed or not all(isinstance(url, str) for url in listed):
        raise ValueError('urls: expected a list of at least one URL, such as ["http://127.0.0.1:8080"]')
    return [_parse_url(url.strip()) for url in listed]


def _parse_url(text: str) -> URL:
    expected = "expected the HTTP port of a node, such as http://127.0.0.1:8080"
    if "@" in text or "?" in text:  # the message must not repeat a secret
        raise ValueError("urls: a URL has a user or a query: expected a token in the argument token")
    try:
        parts = urlsplit(text)
        host, port = (parts.hostname or "").encode("idna").decode(), parts.port
    except ValueError as error:
        raise ValueError(f"urls: {error}: {expected}") from None
    if parts.scheme not in ("http", "https") or not re.fullmatch("[!-~]+", host) or parts.fragment:
        raise ValueError(f"urls: {text!r} is not valid: {expected}")
    path = quote(parts.path.rstrip("/"), safe="/%:;=,+$&!*'()")
    if path.endswith("/v1/check"):
        raise ValueError(f"urls: {text!r} has the path of the API: {expected}")
    secure = parts.scheme == "https"
    authority = (f"[{host}]" if ":" in host else host) + (f":{port}" if port else "")
    return URL(secure, host, port or (443 if secure else 80), authority, path)


def default_tls() -> ssl.SSLContext:
    """Trusts the CA that TOKENRING_CA names, or else those of the system."""
    path = os.environ.get("TOKENRING_CA") or None
    try:
        context = ssl.create_default_context(cafile=path)
    except OSError as error:
        raise ValueError(f"TOKENRING_CA: {path}: {error}: expected a file with a CA certificate in PEM") from None
    # From Python 3.13 on, this flag refuses a CA without a key usage, which `openssl req -x509` makes and the nodes accept.
    context.verify_flags &= ~ssl.VERIFY_X509_STRICT
    return context


class Node:
    def __init__(self, url: URL, ip: str, tls: ssl.SSLContext | None) -> None:
        self.url = url
        self.name = str(url) if ip == url.host else f"{url} at {ip}"
        self.endpoint = Endpoint(ip, url.port, tls if url.secure else None, url.host)
        self.up: bool | None = None  # whether its last request has succeeded, or None before the first
        self.probe_at = 0.0  # on the monotonic clock
        self.next_turn = 0.0  # likewise; it counts only while up is None
        self.probing = False
        self.probed_at = 0.0  # the start of its last probe in the background
        self.reported = False  # its failure is logged

    def request(self, method: str, path: str, headers: str, body: bytes = b"") -> Exchange:
        return Exchange(self.endpoint, Message(method, self.url.path + path, f"Host: {self.url.authority}\r\n{headers}", body))

    def failed(self) -> None:
        self.up, self.probe_at = False, time.monotonic() + PROBE_EVERY

    def report(self, trouble: str) -> None:
        """Logs the first failure. Failover would hide a wrong URL."""
        if not self.reported:
            self.reported = True
            log.warning("%s is skipped until it responds: %s", self.name, trouble)


class _Host:
    """The nodes of one URL. A thread of its own resolves the name, since no timeout can interrupt the resolver."""

    def __init__(self, url: URL, tls: ssl.SSLContext | None) -> None:
        self.url, self._tls = url, tls
        self.nodes: list[Node] = []
        self.trouble = ""  # of the last lookup
        self.resolving = False
        self._resolved_at = -float("inf")
        try:
            self.nodes = [Node(url, str(ipaddress.ip_address(url.host)), tls)]
            self._resolved_at = float("inf")
        except ValueError:
            pass

    def refresh(self, max_age: float) -> None:
        if not self.resolving and time.monotonic() - self._resolved_at > (max_age if self.nodes else PROBE_PAUSE):
            self.resolving = True
            if not start_thread(threading.Thread(target=self._resolve, name="tokenring-resolve", daemon=True)):
                self._resolve()

    def _resolve(self) -> None:
        try:
            found = socket.getaddrinfo(self.url.host, self.url.port, type=socket.SOCK_STREAM)
            self._replace(list(dict.fromkeys(str(address[0]) for *_, address in found)))
        except OSError as error:  # the known addresses stay
            if not self.trouble:
                log.warning("the name of %s cannot be resolved: %s", self.url, error)
            self.trouble = f"cannot connect: {error}"
        finally:
            self._resolved_at, self.resolving = time.monotonic(), False

    def _replace(self, ips: list[str]) -> None:
        known = {node.endpoint.ip: node for node in self.nodes}
        dual_stack = any(":" not in ip for ip in ips)
        nodes = []
        for ip in ips:
            if (node := known.pop(ip, None)) is None:
                node = Node(self.url, ip, self._tls)
                node.reported = dual_stack and ":" in ip  # as with localhost, where a node often listens only on IPv4
            nodes.append(node)
        self.nodes, self.trouble = nodes, ""
        for gone in known.values():
            gone.endpoint.close()


class Nodes:
    """Threads share it without a lock: a race costs at most an extra probe."""

    def __init__(self, urls: list[URL], timeout: float, tls: ssl.SSLContext | None, recovered: Callable[[], Iterator[Spawn]]) -> None:
        self._hosts = [_Host(url, tls) for url in urls]
        self._turns = itertools.count(random.randrange(1 << 16))
        self._timeout = timeout
        self._recovered = recovered
        self._closed = False
        self.breaker = Breaker(timeout)

    def _all(self) -> list[Node]:
        return [node for host in self._hosts for node in host.nodes]

    def in_turn(self, timer: Timer, tried: Container[Node] = ()) -> Steps[list[Node]]:
        """Returns the nodes that a call has not tried, and waits for the first lookups of names if there is none.

        Those that are up take turns at the first place. So do those without a request yet, but for one call at a time, since they may stall.
        """
        self._refresh(RESOLVE_EVERY)
        while not (nodes := [node for node in self._all() if node not in tried]):
            if timer.left <= 0 or not any(host.resolving and not host.nodes for host in self._hosts):
                return []
            began = time.monotonic()
            yield Sleep(min(0.001 + timer.spent / 10, timer.slice))
            timer.count_slice(began)
        if len(nodes) == 1:
            return nodes
        now = time.monotonic()
        usable = [node for node in nodes if node.up or node.up is None and now >= node.next_turn] or nodes
        gathering = [at for at, node in enumerate(usable) if node.endpoint.gathering]  # a batch has one turn
        at = gathering[0] if gathering else next(self._turns) % len(usable)
        first, *others = usable[at:] + usable[:at] + [node for node in nodes if node not in usable]
        first.next_turn = now + self._timeout
        return [first, *sorted(others, key=lambda node: not node.up)]

    def unresolved(self) -> list[str]:
        return [f"{host.url}: {host.trouble or 'resolving its name ' + TIMED_OUT}" for host in self._hosts if not host.nodes]

    def _refresh(self, max_age: float) -> None:
        for host in self._hosts:
            host.refresh(max_age)

    def responded(self, node: Node) -> Iterator[Spawn]:
        """Records a response, and probes the nodes that have failed in the background, so that no call waits for them.

        Healthy nodes get no such probe: a fork or an exit could interrupt its thread or its TLS handshake.
        """
        node.up, node.reported = True, False
        self.breaker.node_responded()
        yield from self._recovered()
        yield from self._probe_each(lambda other, now: other.up is False and now >= other.probe_at)

    def overdue(self, awaited: Node | None) -> Iterator[Spawn]:
        """Finds out whether any node responds, before the breaker would open. One lost request must not decide other calls."""
        self._refresh(PROBE_EVERY)
        if awaited and time.monotonic() - awaited.probed_at > self._timeout / 5:
            awaited.probing = False  # a load balancer may have given that probe to a stalled node too
        yield from self._probe_each(lambda node, now: node is awaited or now >= node.probe_at)

    def call_failed(self, cause: str) -> Iterator[Spawn]:
        was_open = self.breaker.is_open
        self.breaker.call_failed(cause)
        if self.breaker.is_open and not was_open:
            yield Spawn(self._await_recovery())

    def _await_recovery(self) -> Steps[None]:
        while self.breaker.is_open and not self._closed:
            self._refresh(PROBE_EVERY)
            yield from self._probe_each(lambda node, now: True)
            yield Sleep(PROBE_PAUSE)

    def _probe_each(self, is_due: Callable[[Node, float], bool]) -> Iterator[Spawn]:
        now = time.monotonic()
        for node in self._all():
            if not node.probing and is_due(node, now):
                node.probing, node.probed_at = True, now
                yield Spawn(self._probe_in_background(node))

    def _probe_in_background(self, node: Node) -> Steps[None]:
        timer = Timer(self._timeout)
        try:
            trouble, _ = yield from self.probe(node, timer, timer.timeout)
        finally:
            node.probing = False
        too_slow = timer.spent > timer.timeout / 4  # a call would only have waited so long for the last node
        if trouble or (too_slow and not node.up):
            node.failed()
            if len(self._all()) > 1:
                node.report(trouble or TIMED_OUT)
            self._refresh(PROBE_EVERY)
        else:
            node.up = True
        yield from self._recovered()

    def any_responds(self) -> Steps[bool]:
        """Probes one node after another, for one timeout in all. A response closes the breaker."""
        timer = Timer(self._timeout)
        nodes = yield from self.in_turn(timer)
        for count, node in enumerate(nodes, 1):
            _, responded = yield from self.probe(node, timer, timer.timeout * count / len(nodes))
            if responded:
                return True
        return False

    def probe(self, node: Node, timer: Timer, until: float) -> Steps[tuple[str, bool]]:
        """Returns why the node is not ready, or "", and whether it has responded."""
        exchange = node.request("GET", "/readyz", "")
        try:
            yield Await(exchange, timer, until)
        finally:
            exchange.close()
        if not isinstance(response := exchange.outcome, Response):
            return describe(exchange), False
        responded = response.status == 200 or "status" in response.body  # a node that is not ready still answers checks
        if responded:
            self.breaker.node_responded()
        return "" if response.status == 200 else f"not ready, or not a node's HTTP port: status {response.status}", responded

    def close(self) -> None:
        self._closed = True
        for node in self._all():
            node.endpoint.close()


def describe(exchange: Exchange) -> str:
    """Says why an exchange has no response."""
    if exchange.outcome is None:
        return TIMED_OUT
    detail = str(exchange.outcome) or type(exchange.outcome).__name__
    return f"no valid HTTP response (check the port, and whether it needs https): {detail}" if exchange.sent else f"cannot connect: {detail}"
