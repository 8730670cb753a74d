"""The requests of one call, with failover."""

from __future__ import annotations

import json
from dataclasses import dataclass

from ._check import Fields
from ._errors import Refused, Unavailable, invalid
from ._http import Exchange, Response
from ._nodes import TIMED_OUT, Node, Nodes, describe
from ._steps import Await, IfLate, Spawn, Steps, Timer

MAX_BODY = 64 << 10  # bytes that a node reads

_to_json = json.JSONEncoder(separators=(",", ":")).encode


@dataclass(slots=True)
class Request:
    method: str
    path: str
    headers: str
    fields: Fields | None = None
    # It gets an exchange whose caller has given up: with drops at once, and otherwise if its batch gets a response all the same.
    if_late: IfLate | None = None
    drops: bool = False


class Attempts:
    """Sends requests to one node after another. They share one timeout."""

    def __init__(self, nodes: Nodes, timer: Timer) -> None:
        self._nodes, self._timer = nodes, timer
        self._left: list[Node] = []
        self._tried: set[Node] = set()
        self._troubles: list[str] = []
        self._postponed: set[Node] = set()
        self._may_retry = True
        self.lost = 0  # requests that a node may have applied

    def begin(self) -> Steps[None]:
        self._nodes.breaker.admit()
        self._nodes.breaker.call_began()
        self._left = yield from self._nodes.in_turn(self._timer)

    def exhausted(self) -> bool:
        return not self._left or self._timer.left <= 0

    def failure(self) -> Steps[Unavailable]:
        cause = "; ".join(self._troubles + self._nodes.unresolved()) or TIMED_OUT
        yield from self._nodes.call_failed(cause)
        return Unavailable(cause, self.lost > 0)

    def repeat(self, request: Request) -> Steps[Response]:
        """Sends a request that is harmless to repeat, until a node responds."""
        while not self.exhausted():
            if reply := (yield from self.send(request)):
                return reply
        raise (yield from self.failure())

    def send(self, request: Request) -> Steps[Response | None]:
        """Sends a request to the next node. It returns None if that node has failed, and then moves on."""
        body = _to_json(request.fields).encode() if request.fields else b""
        if len(body) > MAX_BODY:
            raise invalid(f"the check has {len(body)} bytes: expected at most {MAX_BODY}")
        node = self._left[0]
        needs_probe = not node.up and len(self._left) > 1 and node not in self._postponed
        if needs_probe and not (yield from self._probe(node)):
            return None
        exchange = node.request(request.method, request.path, request.headers, body)
        yield from self._await(node, exchange, request.if_late)
        if isinstance(exchange.outcome, Response):
            return (yield from self._read(node, request, exchange.outcome))
        trouble = describe(exchange)
        if exchange.outcome is None and exchange.sent and request.drops and request.if_late:
            exchange.stop_sending()
            yield Spawn(request.if_late(exchange), resumes=True)  # which refunds a late response, so this call must not read that
        elif exchange.outcome is None:
            exchange.close()
        yield from self._fail(trouble, lost=exchange.sent)
        return None

    def _probe(self, node: Node) -> Steps[bool]:
        """Returns whether a node that may have stalled is ready. Unlike a check, a probe cannot be in doubt."""
        trouble, responded = yield from self._nodes.probe(node, self._timer, self._quarter())
        if not trouble:
            node.up = True
            return True
        yield from self._fail(trouble, lost=False)
        if responded:  # it is the last resort
            self._postponed.add(node)
            self._left.append(node)
        return False

    def _quarter(self) -> float:
        """Returns the value of the timer at which a request that begins now is overdue."""
        return min(self._timer.spent + self._timer.timeout / 4, self._timer.timeout)

    def _await(self, node: Node, exchange: Exchange, if_late: IfLate | None) -> Steps[None]:
        """Waits for a quarter of the timeout, or for all of it if no other node is likely to respond."""
        try:
            yield Await(exchange, self._timer, self._quarter(), if_late)
            if exchange.outcome is None and all(other.up is False for other in self._left[1:]):
                while exchange.outcome is None and self._timer.left > 0:
                    yield from self._nodes.overdue(node)
                    yield Await(exchange, self._timer, self._quarter())
        except GeneratorExit:
            exchange.close()
            raise

    def _read(self, node: Node, request: Request, response: Response) -> Steps[Response | None]:
        status, body = response.status, response.body
        if status == 408:  # the node or this process has stalled, so the request is not to blame
            yield from self._fail("it gave up reading the request", lost=False)
            return None
        refusal = body.get("error")
        code, message = (refusal.get("code"), refusal.get("message")) if isinstance(refusal, dict) else (None, None)
        wrong_port = request.fields and code == "not_found"
        if 400 <= status < 500 and code and not wrong_port:
            if code == "not_found":  # which the admin port says of a lease too
                self._nodes.breaker.node_responded()
            else:
                yield from self._nodes.responded(node)
            raise Refused(str(code), str(message))
        well_formed = isinstance(body.get("allowed"), bool) if request.fields else "status" in body
        if status not in (200, 429) or not well_formed:
            detail = f": {message!s:.200}" if message else ""
            yield from self._fail(f"status {status}, and the response is not from a node's HTTP port{detail}", lost=not 300 <= status < 500)
            return None
        yield from self._nodes.responded(node)
        return response

    def _fail(self, trouble: str, lost: bool) -> Steps[None]:
        node = self._left.pop(0)
        node.failed()
        self._tried.add(node)
        self._left = self._left or (yield from self._nodes.in_turn(self._timer, self._tried))  # other names may have resolved later
        self._troubles.append(f"{node.name}: {trouble}")
        self.lost += lost
        self._may_retry &= trouble != TIMED_OUT
        if self._left:
            node.report(trouble)
        elif lost and self._may_retry:  # a load balancer has other nodes
            self._left, self._may_retry = [node], False
        if lost or trouble == TIMED_OUT or not self._left:  # after a refused connection, the call itself tries the others at once
            yield from self._nodes.overdue(None)
