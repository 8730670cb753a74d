"""Prints the microseconds of a bare request with httpx and of a check, as medians of alternating rounds."""

import asyncio
import socket
import statistics
import sys
import time

import httpx

import tokenring

URL, ROUNDS, CALLS = sys.argv[2], int(sys.argv[3]), 200
BODY = {"limit": "large", "key": "user:1"}


async def main():
    waits = sys.argv[1] == "asyncio"
    http = (httpx.AsyncClient if waits else httpx.Client)(trust_env=False)
    limiter = (tokenring.AsyncClient if waits else tokenring.Client)([URL], timeout=60, on_failure="raise")

    async def bare():
        response = http.post(URL + "/v1/check", json=BODY)
        return (await response if waits else response).json()["allowed"]

    async def check():
        result = limiter.check("large", "user:1")
        return (await result if waits else result).allowed

    if not waits:  # or an older httpx would lose 40 ms in each bare request
        http.get(URL + "/readyz").extensions["network_stream"].get_extra_info("socket").setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
    times = {bare: [], check: []}
    for _ in range(ROUNDS):
        for call, took in times.items():
            begin = time.perf_counter()
            for _ in range(CALLS):
                assert await call()
            took.append((time.perf_counter() - begin) / CALLS * 1e6)
    print(*map(statistics.median, times.values()))


asyncio.run(main())
