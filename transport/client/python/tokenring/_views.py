"""What the integrations of Flask and Django share."""

from __future__ import annotations

from collections.abc import Callable, MutableMapping, Sequence
from functools import partial
from typing import Any, Protocol

from ._check import SKIP, Costs, Limits, Result
from ._guard import LISTS, Admission, Counts, Rule, Verdict, accepts, headers_to_add, verdict_of
from ._sync import Client

# The methods to which the generic views of Django REST framework pass a request at once.
_GENERIC_ACTIONS = {
    "get": ["list", "retrieve"], "post": ["create"], "put": ["update"], "patch": ["partial_update", "update"], "delete": ["destroy"],
}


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


def layers(function: object) -> list[Any]:
    """Returns a function and all that it wraps, the innermost last."""
    inner = function.func if isinstance(function, partial) else getattr(function, "__func__", None) or getattr(function, "__wrapped__", None)
    return [function, *(layers(inner) if inner else ())]


def verdict_for(view: object, routed: Sequence[object], environ: MutableMapping[str, Any]) -> Verdict:
    """Returns the verdict for a check that decorates view. routed has the request's view, once the framework has called that.

    A function that the handler calls gets a verdict of its own, since the handler may have done its work already.
    """
    is_before_the_handler = not routed or any(_is_handler(layers(view)[-1], one, environ["REQUEST_METHOD"]) for one in routed)
    return verdict_of(environ) if is_before_the_handler else Verdict()


def _is_handler(function: object, routed: Any, method: str) -> bool:
    if function is layers(routed)[-1]:
        return True
    method = method.lower().replace("head", "get")
    view_class: type | None = getattr(routed, "view_class", None) or getattr(routed, "cls", None)
    names = [method, getattr(routed, "actions", {}).get(method, method), *_GENERIC_ACTIONS.get(method, ())]
    dispatchers = [vars(base).get(name) for base in getattr(view_class, "__mro__", ()) for name in ("dispatch", "dispatch_request")]
    if any(function is layers(one)[-1] for one in [*dispatchers, *(getattr(view_class, name, None) for name in names)]):
        return True
    # api_view of Django REST framework hides its function in a class of the same name.
    return view_class is not None and view_class.__name__ == getattr(function, "__name__", None)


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
    present = list(headers.items())
    names = {name.lower() for name, _ in present}  # Werkzeug builds an exception for each missing header
    for name, value in headers_to_add(result, present):
        earlier = headers.get(name) if name.lower() in LISTS and name.lower() in names else None
        headers[name] = f"{earlier}, {value}" if earlier else value
