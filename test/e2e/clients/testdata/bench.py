"""Prints the microseconds of a check, as the median of some rounds."""

import asyncio
import statistics
import sys
import time

import tokenring

URL, ROUNDS, CALLS = sys.argv[2], int(sys.argv[3]), 200


async def main():
    waits = sys.argv[1] == "asyncio"
    limiter = (tokenring.AsyncClient if waits else tokenring.Client)([URL], timeout=60, on_failure="raise")
    took = []
    for _ in range(ROUNDS):
        begin = time.perf_counter()
        for _ in range(CALLS):
            result = limiter.check("large", "user:1")
            assert await result if waits else result
        took.append((time.perf_counter() - begin) / CALLS * 1e6)
    print(statistics.median(took))


asyncio.run(main())
