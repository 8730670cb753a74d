"""Finds the work that goes on after a request is cancelled, since a thread cannot be cancelled."""

from __future__ import annotations

from contextvars import Context
from traceback import walk_tb

from ._steps import Sleep, Steps

_POLL = 0.05  # seconds


def abandoned_threads(error: BaseException) -> list[Context]:
    """Returns the contexts of the threads that were being awaited when an error struck.

    asyncio.to_thread, anyio and asgiref offer no handle on their thread. But each runs it in a copy of the context, which its frame has.
    """
    errors = [error]
    while (earlier := errors[-1].__context__) and earlier not in errors:  # a timeout replaces its cancellation
        errors.append(earlier)
    frames = [frame for one in errors for frame, _ in walk_tb(one.__traceback__)]
    return [value for frame in frames for value in frame.f_locals.values() if type(value) is Context]  # isinstance would load lazy objects


def outlast(threads: list[Context]) -> Steps[None]:
    """Waits until the threads have ended their work."""
    while threads:
        yield Sleep(_POLL)
        threads = [context for context in threads if _is_entered(context)]


def _is_entered(context: Context) -> bool:
    try:
        context.run(int)
    except RuntimeError:
        return True
    return False
