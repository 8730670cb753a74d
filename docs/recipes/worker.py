"""Sends prompts to a vendor that limits requests and tokens: python3 worker.py FILE...

Each file gets one worker, which sends its lines in order and prints the responses. Any number of these processes can run at once.
"""
import sys
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path
from urllib.error import HTTPError
from urllib.request import urlopen

import tokenring

MAX_TOKENS = 100  # of a response
ATTEMPTS = 5  # a 429 can also mean that the account has run out of credit

limiter = tokenring.Client(["http://127.0.0.1:8080"])  # real workers list all nodes


def complete(prompt: bytes) -> str:
    tokens = len(prompt) // 4 + MAX_TOKENS  # must not be below the vendor's count
    for _ in range(ATTEMPTS):
        limiter.wait(["requests", "tokens"], "vendor", cost=[1, tokens])
        try:
            with urlopen(f"https://vendor.example/complete?max_tokens={MAX_TOKENS}", prompt, timeout=60) as response:
                return str(response.read(), "utf-8")
        except HTTPError as error:
            error.close()
            asks_to_wait = error.code == 429 or (error.code == 503 and "Retry-After" in error.headers)
            if not asks_to_wait:
                raise
            limiter.pause("tokens", "vendor", error.headers)
    raise RuntimeError(f"the vendor refused {ATTEMPTS} attempts")


def work(path: str) -> None:
    for prompt in filter(None, Path(path).read_bytes().splitlines()):
        sys.stdout.write(complete(prompt) + "\n")


paths = sys.argv[1:]
if not paths:
    sys.exit("usage: python3 worker.py FILE...")
with ThreadPoolExecutor(len(paths)) as workers:
    list(workers.map(work, paths))  # raises a worker's exception
