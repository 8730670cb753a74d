"""HTTP/1.1 and TLS on a socket that Client or AsyncClient reads and writes. h11 parses, and nothing here blocks."""

from __future__ import annotations

import json
import socket
import ssl
import time
from collections.abc import Sequence
from contextlib import suppress
from dataclasses import dataclass
from typing import Protocol

import h11

KEEP_ALIVE = 30  # seconds; a node closes idle connections later
READ_SIZE = 64 << 10  # bytes
MAX_RESPONSE = 1 << 20  # bytes; far more than a node sends

_ANY_REQUEST = h11.Request(method="GET", target="/", headers=[("Host", "node")])


@dataclass(slots=True)
class Message:
    """A request. Its parts are constants, or were validated or quoted before."""

    method: str
    target: str
    headers: str  # lines that end with CRLF
    body: bytes

    def encode(self) -> bytes:
        return f"{self.method} {self.target} HTTP/1.1\r\n{self.headers}Content-Length: {len(self.body)}\r\n\r\n".encode() + self.body


@dataclass(slots=True)
class Response:
    status: int
    headers: Sequence[tuple[bytes, bytes]]  # with names in lower case
    body: dict[str, object]  # empty unless it is a JSON object


class Endpoint:
    """An address to connect to, and the idle connections to it. Threads share it without a lock."""

    def __init__(self, ip: str, port: int, tls: ssl.SSLContext | None, server_name: str) -> None:
        self.ip, self.port = ip, port
        self.tls, self.server_name = tls, server_name
        self.family = socket.AF_INET6 if ":" in ip else socket.AF_INET
        self._idle: list[Connection] = []
        self._closed = False
        self.takes_batches = False  # as the last lone check has shown
        self.passes_batches = False  # an empty batch has passed, and no batch has failed since
        self.next_probe_at = 0.0  # for an empty batch, on the monotonic clock
        self.gathering = False  # a batch for it has yet to be sent

    def connection(self) -> Connection:
        with suppress(IndexError):
            while not (idle := self._idle.pop()).is_reusable():
                idle.sock.close()
            return idle
        return Connection(self)

    def keep(self, connection: Connection) -> None:
        connection.idle_since = time.monotonic()
        self._idle.append(connection)
        with suppress(IndexError):  # calls take the newest, so they never come to those that a burst has left
            while connection.idle_since - self._idle[0].idle_since > KEEP_ALIVE:
                self._idle.pop(0).sock.close()
        if self._closed:
            self.close()

    def close(self) -> None:
        self._closed = True
        with suppress(IndexError):
            while True:
                self._idle.pop().sock.close()


class _TLS:
    """TLS in memory, so that threads, gevent and asyncio can all use a plain socket."""

    def __init__(self, context: ssl.SSLContext, server_name: str) -> None:
        self.incoming, self.outgoing = ssl.MemoryBIO(), ssl.MemoryBIO()
        self.session = context.wrap_bio(self.incoming, self.outgoing, server_hostname=server_name)
        self._established = False

    def shake_hands(self) -> bool:
        """Advances the handshake, and returns whether it is complete."""
        if not self._established:
            with suppress(ssl.SSLWantReadError):
                self.session.do_handshake()
                self._established = True
        return self._established

    def decrypt(self, data: bytes) -> bytes:
        self.incoming.write(data)
        plain = b""
        with suppress(ssl.SSLWantReadError, ssl.SSLZeroReturnError):
            while self.shake_hands() and (chunk := self.session.read(READ_SIZE)):
                plain += chunk
        return plain


class Connection:
    def __init__(self, endpoint: Endpoint) -> None:
        self.tls = _TLS(endpoint.tls, endpoint.server_name) if endpoint.tls else None
        self.sock = socket.socket(endpoint.family)
        self.sock.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
        self.sock.setblocking(False)
        self.dialed = self.connected = self.half_closed = False
        self.idle_since = 0.0

    def is_reusable(self) -> bool:
        """Whether an idle connection is still open. A request on one that the node has closed would be in doubt."""
        if time.monotonic() - self.idle_since > KEEP_ALIVE:
            return False
        try:
            self.sock.recv(1, socket.MSG_PEEK)
        except OSError as error:
            return isinstance(error, BlockingIOError)
        return False


class Carrier(Protocol):
    """Sends an exchange in a request of its own making."""

    def give_up(self, exchange: Exchange, reads_on: bool) -> None: ...


class Exchange:
    """One request and its outcome. A client sends output(), passes what arrives to receive(), and may pause at any time."""

    def __init__(self, endpoint: Endpoint, message: Message) -> None:
        self.endpoint, self.message = endpoint, message
        self.outcome: Response | Exception | None = None
        self.sent = False  # the node may have received the request
        self.unwritten = b""  # the rest of output() after a partial write
        self.carrier: Carrier | None = None
        self._parser: h11.Connection | None = None
        self._connection: Connection | None = None
        self._head: h11.Response | None = None
        self._received = b""

    @property
    def connection(self) -> Connection:
        if self._connection is None:
            self._connection = self.endpoint.connection()
        return self._connection

    def output(self) -> bytes:
        """Returns the next bytes to write, which may be none."""
        tls = self.connection.tls
        plain = b""
        if not self.sent and (tls is None or tls.shake_hands()):
            self.sent = True
            plain = self.message.encode()
        if tls is None:
            return plain
        if plain:
            tls.session.write(plain)
        return tls.outgoing.read()

    def receive(self, data: bytes) -> None:
        """Takes bytes that were read, or none at the end of the connection."""
        tls = self.connection.tls
        if not data and self._head is None:
            raise ConnectionError("the connection was closed")
        plain = tls.decrypt(data) if tls and data else data
        if data and not plain:
            return
        http = self._parser = self._parser or _new_parser()
        http.receive_data(plain)
        while not isinstance(event := http.next_event(), h11.EndOfMessage):
            if isinstance(event, h11.Response):
                self._head = event
            elif isinstance(event, h11.Data):
                self._received += event.data
            elif not isinstance(event, h11.InformationalResponse):
                return
            if len(self._received) > MAX_RESPONSE:
                raise ConnectionError("the response is too long")
        self._finish(keep_alive=http.their_state is h11.DONE)

    def _finish(self, keep_alive: bool) -> None:
        assert self._head is not None
        self.outcome = Response(self._head.status_code, self._head.headers, _parse(self._received))
        connection, self._connection = self.connection, None
        if keep_alive and not connection.half_closed:
            self.endpoint.keep(connection)
        else:
            connection.sock.close()

    def fail(self, error: Exception) -> None:
        self.outcome = error
        self.close_socket()

    def stop_sending(self) -> None:
        """Tells the node that the caller has given up. A response that is on its way can still be read."""
        if self.carrier:
            self.carrier.give_up(self, reads_on=True)
        elif connection := self._connection:
            connection.half_closed = True
            with suppress(OSError):  # the next read reports it
                connection.sock.shutdown(socket.SHUT_WR)

    def close(self) -> None:
        """Ends an exchange that has no outcome yet."""
        if self.carrier:
            self.carrier.give_up(self, reads_on=False)
        else:
            self.close_socket()

    def close_socket(self) -> None:
        connection, self._connection = self._connection, None
        if connection:
            connection.sock.close()


def _new_parser() -> h11.Connection:
    """h11 expects a 1xx response only after a request. Building the real one for it would validate the same headers each time."""
    parser = h11.Connection(h11.CLIENT)
    parser.send(_ANY_REQUEST)
    return parser


def _parse(text: bytes) -> dict[str, object]:
    try:
        body = json.loads(text.decode())
    except (ValueError, RecursionError):
        return {}
    return body if isinstance(body, dict) else {}


FAILURES = (OSError, h11.ProtocolError)  # what I/O and an Exchange raise; it includes those of ssl
