"""Sends prompts to a vendor that limits requests and tokens: python3 worker.py FILE...

Each file gets one worker, which sends its lines in order and prints the responses. Any number of these processes can run at once.
"""
import json
import signal
import sys
import time
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import closing, contextmanager
from pathlib import Path
from urllib.error import HTTPError
from urllib.request import urlopen

import tokenring

MAX_TOKENS = 1000  # of a response
BACKOFF = [1, 2, 4, 8, 16, 32, 60, 0]  # seconds after each refusal; it ends, since a 429 can also mean that the credit has run out
USAGE_PARTS = ["prompt_tokens", "completion_tokens", "input_tokens", "output_tokens", "cache_creation_input_tokens"]  # if there is no total

limiter = tokenring.Client(["http://127.0.0.1:8080"])  # real workers list all nodes


def usage(text: str, estimate: int) -> int:
    """Returns the tokens that a response reports, or else the estimate."""
    try:
        counts = json.loads(text)["usage"]
        used = counts.get("total_tokens") or sum(counts.get(part) or 0 for part in USAGE_PARTS)
    except (ValueError, LookupError, TypeError, AttributeError):
        return estimate
    return used if isinstance(used, int) and used > 0 else estimate


@contextmanager
def if_defined() -> Iterator[None]:
    """Makes the daily limit optional."""
    try:
        yield
    except tokenring.Refused as error:
        if error.code != "unknown_limit":
            raise


def take_daily(estimate: int) -> tokenring.Result:
    """Polls, since other workers may return a part of their estimates before the day ends."""
    delay = 1
    while not (day := limiter.check("daily", "vendor", cost=estimate)):
        if day.retry_after is None:
            raise tokenring.RateLimited(day)
        sys.stderr.write(f"waiting for the daily limit, at most {day.retry_after:.0f} s\n")
        time.sleep(min(delay, day.retry_after))
        delay = min(2 * delay, 600)
    return day


def complete(prompt: bytes) -> str:
    estimate = len(prompt) // 4 + MAX_TOKENS
    day, used = None, 0
    with if_defined():
        day = take_daily(estimate)  # before the rates, or all workers would start at midnight together
    try:
        for backoff in BACKOFF:
            turn = limiter.wait(["requests", "tokens"], "vendor", cost=[1, estimate])
            used = estimate  # a call whose response is lost may have used it all
            try:
                with urlopen(f"https://vendor.example/complete?max_tokens={MAX_TOKENS}", prompt, timeout=60) as response:
                    text = str(response.read(), "utf-8")
                used = usage(text, estimate)
                limiter.settle(turn, used, limit="tokens")
                return text
            except HTTPError as error:
                error.close()
                used = 0
                names_time = error.headers["Retry-After"] or error.headers["Retry-After-Ms"]
                asks_to_wait = error.code == 429 or (error.code >= 500 and names_time)
                if not asks_to_wait:
                    raise
                limiter.pause("tokens", "vendor", error.headers)
                limiter.pause("tokens", "vendor", backoff)  # the longer pause applies
        raise RuntimeError(f"the vendor refused {len(BACKOFF)} attempts")
    finally:
        if day:
            with if_defined():
                limiter.settle(day, used)


def work(path: str) -> bool:
    """Returns whether all prompts were answered."""
    line = 1
    try:
        for line, prompt in enumerate(Path(path).read_bytes().splitlines(), 1):
            if prompt:
                print(complete(prompt) + "\n", end="", flush=True)  # one write, since threads share the output
    except Exception as error:
        sys.stderr.write(f"{path}:{line}: stopped at this prompt: {error}\n")
        return False
    return True


paths = sys.argv[1:]
if not paths:
    sys.exit("usage: python3 worker.py FILE...")
signal.signal(signal.SIGINT, signal.SIG_DFL)  # after a KeyboardInterrupt, the threads would send all remaining prompts
with closing(limiter), ThreadPoolExecutor(len(paths)) as workers:
    finished = list(workers.map(work, paths))
sys.exit(0 if all(finished) else 1)
