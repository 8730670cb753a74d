"""What the integrations of Flask and Django share."""

from __future__ import annotations

from collections.abc import Callable
from typing import Any, Protocol

from ._check import Costs, Limits, Result
from ._guard import LISTS, SKIP, Admission, Counts, Rule, Verdict, accepts, headers_to_add
from ._sync import Client


class ViewRule(Rule):
    """A rule whose functions take the framework's request, or no argument."""

    def __init__(
        self, limit: Limits | None = None, *, key: Callable[..., Any] | None = None, cost: Costs = 1,
        choose: Callable[..., Any] | None = None, counts: Counts | None = None,
    ) -> None:
        super().__init__(limit, choose=choose, counts=counts, key=key, cost=cost)
        self._choose, self._key = _taking_the_request("choose", choose), _taking_the_request("key", key)

    def admit(self, client: Client, request: object, address: str, verdict: Verdict) -> Admission | None:
        """Checks a request, unless choose skips it. It raises Refusal if the request gets an error."""
        check = self._choose(request) if self._choose else self.with_key(self._key(request) if self._key else None)
        return None if check is SKIP else Admission(client, self, check, address, verdict)


def _taking_the_request(name: str, function: Callable[..., Any] | None) -> Callable[[object], Any] | None:
    """An optional parameter does not get the request, whose text a client could vary."""
    if function is not None and accepts(function, 0):
        without_arguments = function
        return lambda request: without_arguments()
    if function is None or accepts(function, 1):
        return function
    raise TypeError(f"{name}: expected a function that takes the request, or no argument")


class ResponseHeaders(Protocol):
    def get(self, name: str, /) -> str | None: ...
    def items(self) -> Any: ...
    def __setitem__(self, name: str, value: str, /) -> None: ...


def add_headers(result: Result, headers: ResponseHeaders) -> None:
    for name, value in headers_to_add(result, headers.items()):
        earlier = headers.get(name) if name.lower() in LISTS else None
        headers[name] = f"{earlier}, {value}" if earlier else value
