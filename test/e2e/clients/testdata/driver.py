"""Runs the commands of the conformance suite with the sync client, or with the argument "async" with the async one."""

import asyncio
import ctypes
import json
import logging
import signal
import socket
import sys
import threading

import tokenring
from tokenring._address import Proxies

ASYNC = sys.argv[1:] == ["async"]
clients, results, slots = {}, {}, {}
printing = threading.Lock()
logging.basicConfig(format="%(levelname)s %(message)s")
resolve = socket.getaddrinfo


def resolve_several(host, *args, **options):
    hosts = ["127.0.0.1", "127.0.0.2", "127.0.0.3"] if host == "nodes.test" else [host]
    return [found for one in hosts for found in resolve(one, *args, **options)]


socket.getaddrinfo = resolve_several


def compute(ms):
    """Holds the interpreter's lock, so that no other thread runs either."""
    ctypes.PyDLL(None).usleep(ms * 1000)


def start(c):
    """Returns the outcome of a command, or an awaitable of it."""
    if c["op"] == "new":
        kind = tokenring.AsyncClient if ASYNC else tokenring.Client
        clients[c["client"]] = kind(c["urls"], token=c.get("token"), timeout=c["timeout_ms"] / 1000, on_failure=c["policy"])
        return None
    if c["op"] == "address":
        return Proxies(c["proxies"], c["header"]).key(c["peer"], c.get("forwarded", ""))
    client, check = clients[c["client"]], c.get("check", {})
    if c["op"] == "release":
        return client.release(results[c["of"]].lease)
    if c["op"] == "close":
        return client.aclose() if ASYNC else client.close()
    if ms := c.get("busy_ms"):
        loop.call_soon_threadsafe(compute, ms)
    args = (check.get("limits") or check.get("limit"), check.get("keys") or check.get("key"))
    options = {"cost": check.get("costs") or check.get("cost", 1), **{k: check[k] for k in ("plan", "anchor_day", "dry_run") if k in check}}
    if c["op"] == "enter":
        slot = slots[c["id"]] = client.slot(*args, **options)
        return slot.__aenter__() if ASYNC else slot.__enter__()
    if c["op"] == "leave":
        slot = slots.pop(c["of"])
        return slot.__aexit__(None, None, None) if ASYNC else slot.__exit__(None, None, None)
    if c["op"] == "settle":
        return client.settle(results[c["of"]], c.get("used", 0), limit=check.get("limit"))
    if c["op"] == "pause":
        return client.pause(*args, c["pause_ms"] / 1000)
    if c["op"] == "wait" and "max_wait_ms" in check:
        options["timeout"] = check["max_wait_ms"] / 1000
    return getattr(client, c["op"])(*args, **options)


def describe(r):
    fields = {name: getattr(r, name) for name in ("allowed", "limit", "key", "burst", "remaining", "degraded", "used", "plan", "locked", "period")}
    fields["paused_for_ms"] = round(r.paused_for * 1000)
    return {**fields, "retry_after_ms": -1 if r.retry_after is None else round(r.retry_after * 1000), "results": list(map(describe, r.results))}


def respond(c, outcome):
    reply = {"id": c["id"]}
    if isinstance(outcome, tokenring.Result):
        results[c["id"]] = outcome
        reply |= describe(outcome)
    elif isinstance(outcome, str):
        reply["key"] = outcome
    elif isinstance(outcome, tokenring.RateLimited):
        reply |= describe(outcome.result) | {"failure": "limited"}
    elif isinstance(outcome, tokenring.Unavailable):
        reply["failure"] = "in doubt" if outcome.in_doubt else "unavailable"
    elif isinstance(outcome, asyncio.TimeoutError):
        reply["failure"] = "cancelled"
    elif isinstance(outcome, Exception):
        reply["failure"] = outcome.code if isinstance(outcome, tokenring.Refused) else repr(outcome)
    with printing:
        print(json.dumps(reply), flush=True)


def run(c):
    try:
        respond(c, start(c))
    except Exception as error:
        respond(c, error)


async def cancel(call):
    """Cancels a call again and again, as anyio does. The end of asyncio.run then cancels all other tasks."""
    task = asyncio.create_task(call)
    while not task.done():
        await asyncio.sleep(0)
        task.cancel()


async def run_async(c):
    try:
        outcome = start(c)
        if c.get("cancelled"):
            outcome = asyncio.to_thread(asyncio.run, cancel(outcome))
        if ms := c.get("cancel_ms"):
            outcome = asyncio.wait_for(outcome, ms / 1000)
        respond(c, await outcome if asyncio.iscoroutine(outcome) else outcome)
    except Exception as error:
        respond(c, error)


loop = asyncio.new_event_loop()
threading.Thread(target=loop.run_forever, daemon=True).start()
running = []
for command in map(json.loads, sys.stdin):
    if command["op"] == "kill":
        respond(command, None)
        signal.raise_signal(signal.SIGKILL)
    if command["op"] == "exit":
        respond(command, None)
        break
    if ASYNC:
        running.append(asyncio.run_coroutine_threadsafe(run_async(command), loop))
    else:
        threading.Thread(target=run, args=(command,), daemon=True).start()
