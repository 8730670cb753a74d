"""Raises the client's default timeout under `flask run`, so that a busy machine does not make a check fail open."""

import functools
import sys

if any(argument.endswith("/flask") for argument in sys.orig_argv):
    import tokenring

    tokenring.Client.__init__ = functools.partialmethod(tokenring.Client.__init__, timeout=30)
