"""Keeps the calls of a model within each user's budget."""
from collections.abc import Callable

import tokenring

limiter = tokenring.Client(["http://127.0.0.1:8080"], on_failure="deny")


def within_budget(user: str, estimate: int, generate: Callable[[], tuple[str, int]]) -> str:
    """generate() calls the model, and returns its text and the number of tokens that it used."""
    with limiter.slot(["llm-requests", "llm-tokens", "llm-slots"], user, cost=[1, estimate, 1]) as call:
        text, used = generate()
        limiter.settle(call, used, limit="llm-tokens")
        return text
