"""Limits views of Django. The checks run inside the application, so they know request.user, and a 429 gets its CORS headers.

    TOKENRING = {"client": tokenring.Client(["http://127.0.0.1:8080"])}  # in the settings

    @limit("exports", key=lambda request: request.user.pk)
    def export(request): ...

The setting may also have trusted_proxies and client_ip_header, and for RateLimitMiddleware the arguments of limit.
"""

from __future__ import annotations

import asyncio
import inspect
import sys
import threading
import weakref
from collections.abc import Awaitable, Callable
from contextlib import suppress
from contextvars import Context
from functools import cache, partial, wraps
from typing import Any, TypeVar, cast

import django
from asgiref.sync import iscoroutinefunction, markcoroutinefunction, sync_to_async
from django.conf import settings
from django.core.exceptions import BadRequest, ImproperlyConfigured, PermissionDenied
from django.core.signals import got_request_exception, request_finished, setting_changed
from django.http import Http404, HttpRequest, HttpResponse
from django.utils.module_loading import import_string

from ._abandoned import abandoned_threads
from ._address import Proxies
from ._check import RESULT, Costs, Limits
from ._errors import Error, RateLimited
from ._guard import Admission, Counts, Refusal, denial, expect_client
from ._requests import wsgi_address
from ._sync import Client
from ._views import ViewRule, add_headers, layers, verdict_for

__all__ = ["RateLimitMiddleware", "address", "limit"]

_FAILED = "tokenring.failed"  # its name in request.META: the checks of views that have raised an exception, or whose template may
_OF_THE_RULE = ("limit", "key", "cost", "choose", "counts")
_NAMES = ("client", "trusted_proxies", "client_ip_header", *_OF_THE_RULE)
_NOT_RUN_FOR_THE_FORM = {"post", "put", "form_valid", "form_invalid", "get_success_url", "__dict__", "__weakref__"}

_thread = threading.local()  # its `releases` are due at the end of the request to which Django has given the thread

View = TypeVar("View", bound=Callable[..., Any])


class _Setting:
    """The setting TOKENRING. Its client and its functions may be given by their dotted paths."""

    def __init__(self, values: object) -> None:
        if not isinstance(values, dict) or "client" not in values:
            raise TypeError('expected a setting such as {"client": tokenring.Client(["http://127.0.0.1:8080"])}')
        if unknown := [name for name in values if name not in _NAMES]:
            raise TypeError(f"unknown name {unknown[0]!r}: expected {', '.join(_NAMES)}")
        values = {name: import_string(value) if name in ("client", "key", "choose", "counts") and isinstance(value, str) else value
                  for name, value in values.items()}
        self.client = expect_client(values["client"], Client)
        self.proxies = Proxies(values.get("trusted_proxies", ()), values.get("client_ip_header", "X-Forwarded-For"))
        self.rule = ViewRule(**{name: values[name] for name in _OF_THE_RULE if name in values})


@cache
def _setting() -> _Setting:
    try:
        return _Setting(getattr(settings, "TOKENRING", None))
    except (TypeError, ValueError, ImportError, Error) as mistake:
        raise ImproperlyConfigured(f"TOKENRING: {mistake}") from None


def address(request: HttpRequest) -> str:
    """Returns the client's address as a key."""
    return wsgi_address(request.META, _setting().proxies)


def limit(
    limit: Limits | None = None, *, key: Callable[..., Any] | None = None, cost: Costs = 1,
    choose: Callable[..., Any] | None = None, counts: Counts | None = None,
) -> Callable[[View], View]:
    """Returns a decorator that checks each request of a view, which may be async. Put it below that of the login.

    key gets the request and returns the key, or one for each limit, where None stands for the client's address. choose instead returns a
    whole Check, or SKIP. counts gets the status of the response, and the check is refunded if it returns False. The view finds the Result
    in request.META["tokenring.result"]. A denial gets 429, also an uncaught one. A slot is held until the response is complete.

    A limit that does not count successful logins does not check a GET either, if that runs nothing but Django's own LoginView.
    """
    rule = ViewRule(limit, key=key, cost=cost, choose=choose, counts=counts)

    def decorate(view: View) -> View:
        if inspect.isfunction(view) and view.__code__.co_varnames[:1] == ("self",):
            raise TypeError("limit decorates a function: expected @method_decorator(limit(...)) on a method")

        @wraps(view)
        def limited(request: HttpRequest, *args: Any, **kwargs: Any) -> HttpResponse:
            return _Visit(rule, request, view).serve(lambda: view(request, *args, **kwargs))

        @wraps(view)
        async def limited_async(request: HttpRequest, *args: Any, **kwargs: Any) -> HttpResponse:
            return await _Visit(rule, request, view).serve_async(partial(view, request, *args, **kwargs))

        return cast(View, limited_async if iscoroutinefunction(view) else limited)

    return decorate


class RateLimitMiddleware:
    """Checks each request as the setting TOKENRING says, and turns an uncaught RateLimited into a 429.

    In MIDDLEWARE, list it after that for CORS, and after AuthenticationMiddleware if it needs request.user.
    """

    sync_capable = async_capable = True

    def __init__(self, get_response: Callable[[HttpRequest], Any]) -> None:
        _setting()
        self._get_response = get_response
        self._is_async = iscoroutinefunction(get_response)
        if self._is_async:
            markcoroutinefunction(self)

    def __call__(self, request: HttpRequest) -> HttpResponse | Awaitable[HttpResponse]:
        visit = _Visit(_setting().rule, request, self._get_response)
        respond = partial(self._get_response, request)
        return visit.serve_async(respond) if self._is_async else visit.serve(respond)

    def process_exception(self, request: HttpRequest, error: Exception) -> HttpResponse | None:
        return _respond(denial(error.result)) if isinstance(error, RateLimited) else None


class _Visit:
    """One request under one rule."""

    def __init__(self, rule: ViewRule, request: HttpRequest, view: object) -> None:
        self._rule, self._request, self._view = rule, request, view
        self._admission: Admission | None = None
        self._abandoned = False

    def serve(self, view: Callable[[], HttpResponse]) -> HttpResponse:
        try:
            self._admit()
            response = view()
        except BaseException as error:
            response = self._failed(error)
        return self._finish(response)

    async def serve_async(self, view: Callable[[], Awaitable[HttpResponse]]) -> HttpResponse:
        """The client blocks, and so may the functions of the rule, so they run in Django's thread for the request."""
        try:
            try:
                await sync_to_async(self._admit)()
                response = await view()
            except Exception as error:
                response = await sync_to_async(self._failed)(error)
            return await sync_to_async(self._finish)(response)
        except asyncio.CancelledError as error:  # as by Django 5, when the client leaves
            self._abandon(abandoned_threads(error))
            raise

    def _abandon(self, threads: list[Context]) -> None:
        """Releases the slots when the view's threads have ended, and does not block."""
        self._abandoned = True
        if self._admission and self._admission.result.lease:
            threading.Thread(target=self._admission.release_after, args=[threads], name="tokenring-release").start()

    def _admit(self) -> None:
        request, counts = self._request, self._rule.counts
        routed = getattr(getattr(request, "resolver_match", None), "func", None)
        if counts and request.method in ("GET", "HEAD", "OPTIONS") and _is_only_login_form(self._view, routed) and counts(302) is False:
            return  # the form has the status of a failed login, so counts cannot tell them apart
        verdict = verdict_for(self._view, _with_decorated(routed) if routed else (), request.META)
        self._admission = self._rule.admit(_setting().client, request, address(request), verdict)
        if self._admission:
            if self._abandoned:  # during the check
                self._admission.release()
            result = self._request.META[RESULT] = self._admission.result
            if not result.allowed:
                raise RateLimited(result)

    def _failed(self, error: BaseException) -> HttpResponse:
        """Returns the response to a denial or a refusal, and raises any other error."""
        if isinstance(error, (RateLimited, Refusal)):
            return _respond(error if isinstance(error, Refusal) else denial(error.result))
        if admission := self._admission:
            admission.release()
            if status := _status_of(error):
                admission.responded(status)
            # A handler may turn any other error into a 401, so the check counts unless Django reports a 500.
            self._request.META.setdefault(_FAILED, []).append(admission)
        raise error

    def _finish(self, response: HttpResponse) -> HttpResponse:
        admission = self._admission
        if admission is None:
            return response
        if not getattr(response, "is_rendered", True):  # a template runs the queries of its view, and may fail
            self._request.META.setdefault(_FAILED, []).append(admission)
            _release_if_dropped(self._request, response, admission.release)
            response.add_post_render_callback(self._finish)
            return response
        try:
            add_headers(admission.result, response.headers)
            admission.responded(response.status_code)
        except BaseException:
            admission.release()
            raise
        if response.streaming and admission.result.lease:
            _release_if_dropped(self._request, response, admission.release)
            response._resource_closers.append(admission.release)  # wrapping close would make a reference cycle
        else:
            admission.release()
        return response


def _with_decorated(view: object, depth: int = 8) -> list[object]:
    """Returns a view, and those inside its decorators that do without functools.wraps, which Django does not demand.

    Such a decorator keeps the view under the name of its parameter. A handler knows its helpers by their own names.
    """
    views, wrapper = [view], layers(view)[-1]
    for name, cell in zip(wrapper.__code__.co_freevars, wrapper.__closure__ or ()) if depth and inspect.isfunction(wrapper) else ():
        with suppress(ValueError):  # the cell is empty
            if inspect.isfunction(inner := cell.cell_contents) and inner.__name__ != name:
                views += _with_decorated(inner, depth - 1)
    return views


def _is_only_login_form(view: object, routed: object) -> bool:
    """Whether a GET of a limited view runs only Django's LoginView. Any code of the application could verify a credential."""
    views = sys.modules.get("django.contrib.auth.views")  # importing it needs the application django.contrib.auth
    view_class: type = getattr(routed, "view_class", object)
    if views is None or not issubclass(view_class, views.LoginView):
        return False
    own_methods = views.LoginView.dispatch, views.LoginView.get
    limited = next((one for one in layers(view) if inspect.isfunction(one) and (one in own_methods or not _is_harmless(one))), None)
    if limited and limited in own_methods:  # by method_decorator, which overrides that method
        unchecked = {"dispatch", limited.__name__}
    elif _defined_in(limited) == "django.views.generic.base" and getattr(limited, "view_class", None) is view_class:  # by as_view
        unchecked = set()
    else:
        return False
    own = [vars(one) for one in view_class.__mro__ if not one.__module__.startswith(("django.", "builtins"))]
    methods = {name for members in own for name, member in members.items() if hasattr(member, "__get__")}
    return methods & {*dir(views.LoginView), "head"} <= unchecked | _NOT_RUN_FOR_THE_FORM


def _is_harmless(wrapper: Callable[..., object]) -> bool:
    """Whether a function is the wrapper of a decorator that has only code of Django or of this module."""
    if _defined_in(wrapper) != "django.utils.decorators":
        return _defined_in(wrapper).startswith(("django.views.decorators.", __name__))
    applied = inspect.getclosurevars(wrapper).nonlocals  # by method_decorator or decorator_from_middleware
    if "_pre_process_request" in applied:  # Django 5 and later keep the middleware in that helper
        applied = inspect.getclosurevars(applied["_pre_process_request"]).nonlocals
    parts = applied.get("decorators") or [applied.get("middleware")]
    return all(getattr(part, "__module__", "").startswith(("django.", __name__)) for part in parts)


def _defined_in(function: object) -> str:
    """Returns the name of a function's module. A wrapper's __module__ is that of the function which it wraps."""
    return str(getattr(function, "__globals__", {}).get("__name__"))


def _status_of(error: BaseException) -> int | None:
    for kind, status in (Http404, 404), (PermissionDenied, 403), (BadRequest, 400):
        if isinstance(error, kind):
            return status
    declared = getattr(error, "status_code", None)  # as in Django REST framework, which may swap 401 and 403
    return declared if isinstance(declared, int) and declared not in (401, 403) else None


def _respond(refusal: Refusal) -> HttpResponse:
    return HttpResponse(refusal.body, status=refusal.status, headers=refusal.headers)


def _release_if_dropped(request: HttpRequest, response: HttpResponse, release: Callable[[], None]) -> None:
    """Other middleware may drop a response without closing it, and so does ASGI if the request is cancelled."""
    weakref.finalize(response, release)
    if not hasattr(request, "scope"):
        return
    if file := getattr(response, "file_to_stream", None):  # its iterator refers to the response, which would wait for a garbage collection
        response.streaming_content = iter(partial(file.read, response.block_size), b"")
    if django.VERSION >= (5,):  # earlier versions cancel nothing, and some share the thread among requests
        vars(_thread).setdefault("releases", []).append(release)


def _request_finished(**kwargs: object) -> None:
    for release in vars(_thread).pop("releases", ()):
        release()


def _request_failed(request: HttpRequest | None = None, **kwargs: object) -> None:
    for admission in getattr(request, "META", {}).pop(_FAILED, ()):
        admission.release()
        admission.responded(500)


got_request_exception.connect(_request_failed)
request_finished.connect(_request_finished)
setting_changed.connect(lambda **kwargs: _setting.cache_clear(), weak=False)
