"""Finds the work that goes on after a request is cancelled, since a thread cannot be cancelled."""

from __future__ import annotations

from asyncio import CancelledError
from contextvars import Context
from traceback import walk_tb

from ._steps import Sleep, Steps

_POLL = 0.05  # seconds
_LIBRARIES = ("asyncio.", "anyio.", "asgiref.")  # the application's own contexts may belong to threads that never end


def abandoned_threads(error: BaseException) -> list[Context]:
    """Returns the contexts of the threads that were being awaited when a cancellation struck.

    asyncio.to_thread, anyio and asgiref offer no handle on their thread. But each runs it in a copy of the context, which its frame has.
    """
    errors = [error]
    while (earlier := errors[-1].__context__) and earlier not in errors:  # a timeout replaces its cancellation
        errors.append(earlier)
    # Another error may come from a pool's thread, whose frame by now has the context of another request.
    cancelled = [frame for one in errors if isinstance(one, CancelledError) for frame, _ in walk_tb(one.__traceback__)]
    frames = [frame for frame in cancelled if frame.f_globals.get("__name__", "").startswith(_LIBRARIES)]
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
