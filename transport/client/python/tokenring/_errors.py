"""The exceptions of the package. Each keeps its arguments, so that a task queue can pickle it."""

from __future__ import annotations

import logging
from typing import TYPE_CHECKING

if TYPE_CHECKING:
    from ._check import Result

log = logging.getLogger("tokenring")


class Error(Exception):
    """The base of all exceptions of this package."""


class Refused(Error):
    """The call is wrong, and nothing was taken.

    code is that of the HTTP API: invalid_argument, unknown_limit, unauthenticated or permission_denied.
    """

    def __init__(self, code: str, message: str) -> None:
        super().__init__(code, message)
        self.code = code
        self.message = message

    def __str__(self) -> str:
        return f"{self.code}: {self.message}"


class Unavailable(Error):
    """No node has responded in time. With in_doubt, one may have applied the operation, so do not repeat it."""

    def __init__(self, message: str, in_doubt: bool) -> None:
        super().__init__(message, in_doubt)
        self.in_doubt = in_doubt

    def __str__(self) -> str:
        return str(self.args[0])


class RateLimited(Error):
    """wait() or slot() was denied. result names the limit and has retry_after."""

    def __init__(self, result: Result) -> None:
        super().__init__(result)
        self.result = result

    def __str__(self) -> str:
        retry = self.result.retry_after
        return f"denied by limit {self.result.limit!r}: " + ("waiting would not help" if retry is None else f"retry in {retry:g} s")


def invalid(message: str) -> Refused:
    return Refused("invalid_argument", message)
