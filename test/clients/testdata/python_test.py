"""What only the Python package has to get right. NODE is the URL of a node."""

import asyncio
import gc
import os
import pickle
import socket
import time
import unittest
from wsgiref.util import setup_testing_defaults
from wsgiref.validate import validator

import httpx

import tokenring

asgi, wsgi = tokenring.asgi, tokenring.wsgi
URL = os.environ["NODE"]
limiter = tokenring.Client([URL], timeout=60, on_failure="raise")


def free(key):
    return limiter.check("one", key, cost=0).remaining == 1


class Arguments(unittest.TestCase):
    def test_wrong_settings(self):
        for urls, options, named in [
            ([], {}, "urls"), (["127.0.0.1:8080"], {}, "http://"), (["localhost"], {}, "http://"), (["http://a:b"], {}, "urls"),
            (["http://a/v1/check"], {}, "path"), (["http://me:secret@a"], {}, "token"), (URL, {"timeout": 0}, "timeout"),
            (URL, {"timeout": "1"}, "timeout"), (URL, {"on_failure": "open"}, '"deny"'), (URL, {"token": "a\nb"}, "token"),
            (URL, {"token": "\n"}, "token"), (["me:secret@a"], {}, "token"), (["http://a?token=secret"], {}, "token"),
        ]:
            with self.subTest(urls=urls, **options), self.assertRaisesRegex((TypeError, ValueError), named) as raised:
                tokenring.Client(urls, **options)
            self.assertNotIn("secret", str(raised.exception))

    def test_wrong_calls(self):
        for key, options, named in [
            (None, {}, "key"), ("", {}, "key"), (b"k", {}, "key"), (True, {}, "key"), ("\ud800", {}, "key"), (["a", "b"], {}, "key"),
            ("k", {"cost": -1}, "refund"),
            ("k", {"cost": 1.5}, "cost"), ("k", {"cost": None}, "cost"), ("k", {"plan": 1}, "plan"), ("k", {"anchor_day": "17"}, "anchor_day"),
        ]:
            with self.subTest(key=key, **options), self.assertRaisesRegex((TypeError, tokenring.Refused), named):
                limiter.check("twenty", key, **options)

    def test_wrong_middleware(self):
        for make, client, options, named in [
            (wsgi, tokenring.AsyncClient(URL), {}, "Client"), (asgi, limiter, {}, "AsyncClient"),
            (wsgi, limiter, {"trusted_proxies": "proxy"}, "trusted_proxies"), (wsgi, limiter, {"limit": "a", "choose": id}, "excludes"),
        ]:
            with self.subTest(named), self.assertRaisesRegex((TypeError, ValueError), named):
                make.RateLimitMiddleware(None, client, **options)

    def test_spellings(self):
        result = limiter.check("twenty, quota", 7)
        self.assertEqual([(r.limit, r.key) for r in result.results], [("twenty", "7"), ("quota", "7")])
        self.assertTrue(result)
        self.assertFalse(limiter.check("twenty", 7, cost=21))

    def test_errors_can_be_pickled(self):
        for error in tokenring.Refused("a", "b"), tokenring.Unavailable("a", True), tokenring.RateLimited(limiter.check("twenty", "p")):
            self.assertEqual(str(pickle.loads(pickle.dumps(error))), str(error))


class Sync(unittest.TestCase):
    def test_fork(self):
        limiter.check("twenty", "parent", cost=0)
        child = os.fork()
        key = "parent" if child else "child"
        try:
            own = all(limiter.check("twenty", key, cost=0).key == key for _ in range(200))
        except tokenring.Error:
            own = False
        if not child:
            os._exit(0 if own else 1)
        self.assertEqual((own, os.waitpid(child, 0)[1]), (True, 0))

    def test_nagle_is_off(self):
        limiter.check("twenty", "nagle")
        stream = limiter._pool.idle[-1].handle_request(httpx.Request("GET", URL + "/readyz"))
        self.assertTrue(stream.extensions["network_stream"].get_extra_info("socket").getsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY))
        stream.close()

    def test_block_fails(self):
        with self.assertRaises(ZeroDivisionError), limiter.slot("one", "fails"):
            1 / 0
        self.assertTrue(free("fails"))

    def test_slot_is_no_decorator(self):
        self.assertFalse(callable(limiter.slot("one", "decorated")))

    def test_own_lease(self):
        lease = limiter.check("one", "own").lease
        self.assertEqual([limiter.renew(lease), limiter.release(lease), limiter.release(lease), limiter.renew(lease)], [True, True, False, False])

    def test_lost_slot_is_logged(self):
        with self.assertLogs("tokenring") as logs, limiter.slot("one", "lost") as result:
            limiter.release(result.lease)
        self.assertIn("a slot was lost", logs.output[0])

    def test_wsgi(self):
        def respond(status):
            return lambda environ, start: (start(status, [("Content-Type", "text/plain")]), [b"text"])[1]

        def request(app):
            environ = {"REMOTE_ADDR": "192.0.2.1", "QUERY_STRING": ""}
            setup_testing_defaults(environ)
            return app(environ, lambda status, headers, exc_info=None: statuses.append(status))

        statuses, app = [], wsgi.RateLimitMiddleware(respond("200 OK"), limiter, limit="one", denied=respond("402 Pay"))
        first = request(app)
        request(validator(app)).close()
        self.assertEqual(statuses, ["200 OK", "402 Pay"])
        del first  # never closed
        gc.collect()
        self.assertTrue(free("192.0.2.1"))


class Async(unittest.TestCase):
    client = tokenring.AsyncClient([URL], timeout=60, on_failure="raise")

    def test_several_loops(self):
        for used in 1, 2, 3:
            self.assertEqual(asyncio.run(self.client.check("quota", "loops")).used, used)

    def test_cancelled_at_each_step(self):
        """However far a task has come, its slot is released and its charge counts."""
        async def work(key):
            try:
                async with self.client.slot("one", key):
                    pass
            finally:
                await self.client.charge("tokens", key, 1)

        async def cancel_after(steps):
            async with self.client:
                task = asyncio.create_task(work(f"cancelled-{steps}"))
                await asyncio.sleep(0)
                for _ in range(steps):
                    await asyncio.sleep(0.0002)
                while not task.done():
                    task.cancel()
                    await asyncio.sleep(0)

        for steps in range(15):
            asyncio.run(cancel_after(steps))
            self.assertEqual((free(f"cancelled-{steps}"), limiter.check("tokens", f"cancelled-{steps}", cost=0).used), (True, 1), steps)

    def test_silent_node(self):
        """A cancelled check ends, and a check does not queue behind charges."""
        async def calls(url):
            async with tokenring.AsyncClient([url], timeout=3600) as client:
                for steps in range(20):
                    task = asyncio.create_task(client.check("quota", "silent"))
                    for _ in range(steps):
                        await asyncio.sleep(0)
                    task.cancel()
            client = tokenring.AsyncClient([url], timeout=0.2)
            charges = [asyncio.create_task(client.charge("quota", "silent", 1)) for _ in range(200)]
            await asyncio.sleep(0.01)
            await client.check("quota", "silent")
            return sum(charge.done() for charge in charges)

        with socket.create_server(("127.0.0.1", 0), backlog=500) as silent, self.assertLogs("tokenring"):
            self.assertLess(asyncio.run(asyncio.wait_for(calls(f"http://127.0.0.1:{silent.getsockname()[1]}"), 60)), 150)

    def test_busy_loop_closes_its_connection(self):
        """Only the close tells a node that has stalled to release the slot."""
        async def give_up(silent):
            async with tokenring.AsyncClient([f"http://127.0.0.1:{silent.getsockname()[1]}"], timeout=3600) as client:
                task = asyncio.create_task(client.check("one", "busy"))
                conn, _ = await asyncio.to_thread(silent.accept)
                conn.settimeout(10)
                await asyncio.to_thread(conn.recv, 1)
                await asyncio.sleep(0.1)
                task.cancel()
                for _ in range(12):
                    time.sleep(0.06)
                    await asyncio.sleep(0)
            with conn, conn.makefile("rb") as request:
                self.assertIn(b"/v1/check", request.read())  # returns at the close

        gc.disable()
        self.addCleanup(gc.enable)
        with socket.create_server(("127.0.0.1", 0)) as silent:
            asyncio.run(give_up(silent))

    @unittest.skipUnless(os.environ.get("SPEED"), "on a busy machine, the response may take longer than the grace")
    def test_blocked_loop(self):
        async def blocked():
            async with tokenring.AsyncClient([URL], timeout=0.2, on_failure="raise") as client:
                await client.check("quota", "blocked")
                task = asyncio.create_task(client.check("quota", "blocked"))
                await asyncio.sleep(0)
                time.sleep(0.4)
                return await task

        self.assertEqual(asyncio.run(blocked()).used, 2)


unittest.main()
