"""A client for Tokenring, a distributed rate limiter.

    limiter = tokenring.Client(["http://127.0.0.1:8080"])
    if not limiter.check("api", "user:1").allowed:
        ...

AsyncClient has the same methods. tokenring.fastapi, tokenring.flask and tokenring.django limit routes of those frameworks, and
tokenring.wsgi and tokenring.asgi any application. tokenring.testing has a client for tests without a node.
"""

import importlib
from typing import TYPE_CHECKING

from . import asgi, wsgi
from ._async import AsyncClient
from ._check import SKIP, Check, Result, Skip
from ._errors import Error, RateLimited, Refused, Unavailable
from ._guard import Request
from ._sync import Client

__all__ = [
    "SKIP", "AsyncClient", "Check", "Client", "Error", "RateLimited", "Refused", "Request", "Result", "Skip", "Unavailable", "asgi", "wsgi",
]

if not TYPE_CHECKING:
    def __getattr__(name: str) -> object:
        """Imports the optional modules at their first use, since they need their frameworks."""
        if name in ("django", "fastapi", "flask", "testing"):
            return importlib.import_module("." + name, __name__)
        raise AttributeError(f"module {__name__!r} has no attribute {name!r}")
