"""What only the Python package has to get right. NODE is the URL of a node."""

import asyncio
import email.policy
import email.utils
import functools
import gc
import multiprocessing
import os
import pickle
import socket
import ssl
import threading
import time
import unittest
from unittest import mock
from wsgiref.util import setup_testing_defaults
from wsgiref.validate import validator

import tokenring
from tokenring._breaker import Breaker
from tokenring._http import Response
from tokenring._check import result_of
from tokenring._http import Endpoint
from tokenring._sender import Sender
from tokenring.testing import FakeClient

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

    def test_durations_of_a_pause(self):
        fake = FakeClient()
        for duration, seconds in (30, 30), (2.007, 2.007), (0.0001, 0.001), (0, 0), (float("inf"), 86400), (" 30 ", 30), ("1.5", 1.5):
            fake.pause("api", "k", duration)
            self.assertEqual((fake.calls[-1].operation, fake.calls[-1].costs, fake.calls[-1].duration), ("pause", [0], seconds))
        in_an_hour = time.time() + 3600
        for date in email.utils.formatdate(in_an_hour, usegmt=True), time.asctime(time.gmtime(in_an_hour)):
            fake.pause("api", "k", date)
            self.assertTrue(3000 < fake.calls[-1].duration <= 3600, date)
        for wrong in None, -1, float("nan"), True, b"30", ["30"]:
            with self.subTest(wrong), self.assertRaisesRegex((TypeError, ValueError), "duration: .*expected"):
                fake.pause("api", "wrong", wrong)
        self.assertTrue(fake.check("api", "wrong"))

    def test_headers_of_a_pause(self):
        def sent(duration):
            fake.pause("api", "k", duration)
            return fake.calls[-1].duration

        fake, date, later = FakeClient(), "Sun, 06 Nov 1994 08:49:37 GMT", "Sun, 06 Nov 1994 08:49:44 GMT"
        for odd in "", "-1", "nan", "2s", "2, 2", "\u0663", "1790000000", "9" * 5000, date, date.replace("06", "99"), date.replace("1994", "100000"):
            self.assertEqual((sent(odd), sent({"Retry-After": odd, "Date": odd})), (1, 1), odd)
        for headers, seconds in [
            ({}, 1), ({"Retry-After": "0"}, 0), ({b"RETRY-AFTER": [b"3", b"4"]}, 3), ({"retry-after": "3", "Retry-After-Ms": "2007"}, 2.007),
            ({"retry-after": "3", "retry-after-ms": "-1"}, 3), ({"Retry-After": later, "Date": date}, 7),
            (email.message_from_string(f"Retry-After: 3\nretry-after: 4\nDate: {date.replace('1994', '9' * 30)}", policy=email.policy.HTTP), 3),
        ]:
            self.assertEqual(sent(headers), seconds)

    def test_wrong_middleware(self):
        for make, client, options, named in [
            (wsgi, tokenring.AsyncClient(URL), {}, "Client"), (asgi, limiter, {}, "AsyncClient"),
            (wsgi, limiter, {"trusted_proxies": "proxy"}, "trusted_proxies"), (wsgi, limiter, {"limit": "a", "choose": id}, "excludes"),
            (wsgi, limiter, {"limit": "5/minute"}, "name of a limit"), (wsgi, limiter, {"counts": 401}, "counts"),
            (wsgi, limiter, {"counts": lambda: True}, "counts"), (wsgi, limiter, {"counts": asyncio.sleep}, "async"),
        ]:
            with self.subTest(named), self.assertRaisesRegex((TypeError, ValueError), named):
                make.RateLimitMiddleware(None, client, **options)

    def test_trusting_everybody(self):
        with self.assertLogs("tokenring") as logs:
            wsgi.RateLimitMiddleware(None, limiter, trusted_proxies="10.0.0.0/8, 0.0.0.0/0")
            with mock.patch.dict("sys.modules", uvicorn=None), mock.patch("sys.argv", ["uvicorn", "--forwarded-allow-ips", "*"]):
                wsgi.RateLimitMiddleware(None, limiter)
            wsgi.RateLimitMiddleware(None, limiter, trusted_proxies="10.0.0.0/8")
        self.assertEqual([line.count("trusts everybody") for line in logs.output], [1, 1])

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

    def test_slow_resolver(self):
        resolving = threading.Event()
        self.addCleanup(resolving.set)
        with mock.patch("socket.getaddrinfo", lambda *args, **options: resolving.wait() and []):
            with self.assertRaisesRegex(tokenring.Unavailable, "resolving its name timed out"):
                tokenring.Client("http://slow.test", timeout=0.1, on_failure="raise").check("twenty", "k")

    def test_backlog_keeps_its_order_after_a_failure(self):
        def send(sender, call, request, timer):
            attempts.append("refund" if call.refunds else "charge")
            if len(attempts) == 1:
                raise tokenring.Unavailable("refused", False)
            return (yield from real_send(sender, call, request, timer))

        client, attempts, real_send = tokenring.Client(URL, timeout=60), [], Sender.send
        with mock.patch.object(Breaker, "is_open", True), self.assertLogs("tokenring"):
            client.charge("tokens", "order", 10)
            client.refund("tokens", "order", 4)
        sender = client._core.sender
        with mock.patch.object(Sender, "send", send):
            client._run(sender.backlog.deliver(sender.nodes.breaker))
            client.close()
        self.assertEqual((attempts, limiter.check("tokens", "order", cost=0).used), (["charge", "charge", "refund"], 6))

    def test_signal_handler_closes_during_a_close(self):
        def interrupted():
            client.close()
            yield from ()
            return True

        client = tokenring.Client(URL, timeout=60)
        client._core.sender.backlog.add(interrupted, "lost", ())
        closing = threading.Thread(target=client.close, daemon=True)
        closing.start()
        closing.join(30)
        self.assertFalse(closing.is_alive())

    def test_interrupted_caller_charges_and_releases(self):
        def advance(step):
            if threading.current_thread() is threading.main_thread():
                raise KeyboardInterrupt
            real_advance(step)

        real_advance = tokenring._threads._advance
        with tokenring.Client(URL, timeout=60) as client:
            lease = client.check("one", "interrupted").lease
            with mock.patch("tokenring._threads._advance", advance):
                self.assertRaises(KeyboardInterrupt, client.charge, "tokens", "interrupted", 7)
                self.assertRaises(KeyboardInterrupt, client.release, lease)
        self.assertEqual((limiter.check("tokens", "interrupted", cost=0).used, free("interrupted")), (7, True))

    def test_end_of_a_multiprocessing_child(self):
        def outlast_main():
            threading.main_thread().join()
            if free("child"):
                os._exit(1)

        def work(threads):
            limiter.slot("one", "child").__enter__()
            limiter.close()
            for _ in range(threads):
                threading.Thread(target=outlast_main).start()

        for threads in 0, 1:
            child = multiprocessing.get_context("fork").Process(target=work, args=(threads,))
            child.start()
            child.join()
            self.assertEqual((child.exitcode, free("child")), (0, True))

    def test_no_threads_at_the_exit(self):
        url = URL.replace("127.0.0.1", "localhost")
        with mock.patch("threading.Thread.start", side_effect=RuntimeError("can't create new thread at interpreter shutdown")):
            with tokenring.Client(url, timeout=60, on_failure="raise") as client, client.slot("one", "atexit"):
                self.assertFalse(free("atexit"))
            loop = asyncio.new_event_loop()
            self.addCleanup(loop.close)
            loop.run_until_complete(tokenring.AsyncClient(url).aclose())
        self.assertTrue(free("atexit"))

    def test_ca_needs_no_key_usage(self):
        strict = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
        strict.verify_flags |= ssl.VERIFY_X509_STRICT  # the default from Python 3.13 on
        with mock.patch("ssl.create_default_context", return_value=strict):
            tls = tokenring.Client("https://127.0.0.1")._core.settings.tls
        self.assertEqual((tls.verify_flags & ssl.VERIFY_X509_STRICT, tls.verify_mode, tls.check_hostname), (0, ssl.CERT_REQUIRED, True))

    def test_connections_of_a_burst_end(self):
        endpoint = Endpoint("127.0.0.1", 1, None, "")
        self.addCleanup(endpoint.close)
        connections = [endpoint.connection() for _ in range(4)]
        for connection, now in zip(connections, (0, 1, 20, 40)):
            with mock.patch("tokenring._http.time", monotonic=lambda: now):
                endpoint.keep(connection)
        self.assertEqual([connection.sock.fileno() < 0 for connection in connections], [True, True, False, False])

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

    def test_outage_outlasts_its_loops(self):
        """The probes and the backlog must not end with the event loop of a call."""
        def connect(sock, address):
            if not reachable.is_set():
                raise ConnectionRefusedError()
            return real_connect(sock, address)

        client, reachable, real_connect = tokenring.AsyncClient(URL, timeout=2), threading.Event(), socket.socket.connect
        with mock.patch("socket.socket.connect", connect), self.assertLogs("tokenring") as logs:
            while not any("kept until" in line for line in logs.output):
                asyncio.run(client.charge("tokens", "loops", 1))
                time.sleep(0.1)
            for _ in range(9):
                asyncio.run(client.charge("tokens", "loops", 1))
            reachable.set()
            for _ in range(6000):
                if (used := limiter.check("tokens", "loops", cost=0).used) >= 10:
                    break
                time.sleep(0.01)
        self.assertEqual(used, 10)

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

    def test_cancelled_wait_passes_its_turn_on(self):
        async def waits():
            fake.deny("api", retry_after=3600)
            first, second, third = (asyncio.create_task(fake.wait("api", "k", cost=cost)) for cost in (1, 2, 3))
            await asyncio.sleep(0)
            self.assertEqual([call.costs for call in fake.calls], [[1]])
            fake.reset()
            second.cancel()
            first.cancel()
            return await third

        fake = FakeClient()
        self.assertTrue(asyncio.run(asyncio.wait_for(waits(), 60)))
        self.assertEqual([call.costs for call in fake.calls], [[3]])

    def test_long_wait_does_not_hold_up_the_line(self):
        async def waits():
            await fake.pause("api", "k", 3600)
            first = asyncio.create_task(fake.wait("api", "k"))
            await asyncio.sleep(0)
            fake.reset()
            return await asyncio.gather(first, fake.wait("api", "k", cost=2))

        fake = FakeClient()
        asyncio.run(asyncio.wait_for(waits(), 60))
        self.assertEqual([call.costs for call in fake.calls], [[1], [2]])

    def test_lone_wait_notices_the_end_of_a_pause(self):
        async def waits():
            await fake.pause("api", "k", 3600)
            lone = asyncio.create_task(fake.wait("api", "k"))
            await asyncio.sleep(0)
            self.assertEqual(len(fake.calls), 2)
            fake.reset()
            return await lone

        fake = FakeClient()
        with mock.patch("tokenring._wait.LONGEST_PAUSED", 0.01):
            self.assertTrue(asyncio.run(asyncio.wait_for(waits(), 60)))

    def test_peek_before_the_start(self):
        async def costs_sent(responses):
            def send(call, request, timer):
                costs.extend(call.costs)
                response = responses.pop(0)
                if isinstance(response, Exception):
                    raise response
                yield from ()
                return result_of({"allowed": True} | response, {})

            client, costs = tokenring.AsyncClient(URL), []
            client._core.sender.send = send
            await client.wait("api", "k")
            return costs

        async def all_cases():
            return await asyncio.gather(*(costs_sent(responses) for responses, _ in cases))

        reserved, paused = {"wait_ms": 251, "can_pause": True}, {"paused_for_ms": 3_600_000}
        cases = [
            ([reserved, paused, {}], [1, 0, 1]), ([reserved, {}], [1, 0]), ([reserved, {"paused_for_ms": 1}], [1, 0]),
            ([reserved, paused | {"degraded": True}], [1, 0]), ([reserved, tokenring.Unavailable("down", False)], [1, 0]),
            ([reserved | {"wait_ms": 250}], [1]), ([{"wait_ms": 251}], [1]), ([reserved | paused], [1]),  # the last is in shadow mode
        ]
        self.assertEqual(asyncio.run(all_cases()), [costs for _, costs in cases])

    def test_silent_node(self):
        """A cancelled check ends."""
        async def calls(url):
            async with tokenring.AsyncClient([url], timeout=3600) as client:
                for steps in range(20):
                    task = asyncio.create_task(client.check("quota", "silent"))
                    for _ in range(steps):
                        await asyncio.sleep(0)
                    task.cancel()
                    await asyncio.wait([task])
                    self.assertTrue(task.cancelled())

        with socket.create_server(("127.0.0.1", 0), backlog=500) as silent:
            asyncio.run(asyncio.wait_for(calls(f"http://127.0.0.1:{silent.getsockname()[1]}"), 60))

    def test_check_does_not_queue_behind_charges(self):
        async def respond(reader, writer):
            while b"{" not in (request := await reader.read(4096)):
                pass
            if b"charge" in request:
                await checked.wait()
            writer.write(b'HTTP/1.1 200 OK\r\nConnection: close\r\nContent-Length: 16\r\n\r\n{"allowed":true}')
            writer.close()

        async def calls():
            async with await asyncio.start_server(respond, "127.0.0.1") as server:
                async with tokenring.AsyncClient(f"http://127.0.0.1:{server.sockets[0].getsockname()[1]}", timeout=3600) as client:
                    charges = asyncio.gather(*(client.charge("quota", "silent", 1) for _ in range(100)))
                    await asyncio.sleep(0.01)
                    result = await client.check("quota", "silent")
                    checked.set()
                    return [result, *await charges]

        checked = asyncio.Event()
        self.assertFalse(any(result.degraded for result in asyncio.run(asyncio.wait_for(calls(), 60))))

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

    def test_blocked_loop(self):
        async def blocked():
            async with tokenring.AsyncClient([URL], timeout=0.2, on_failure="raise") as client:
                await client.check("quota", "blocked")
                task = asyncio.create_task(client.check("quota", "blocked"))
                await asyncio.sleep(0)
                time.sleep(0.4)
                return await task

        self.assertEqual(asyncio.run(blocked()).used, 2)


def serve(middleware, **scope):
    """Returns the status of an ASGI request."""
    async def send(message):
        messages.append(message)

    messages = []
    asyncio.run(middleware({"type": "http", "path": "/", "headers": [], "client": ("192.0.2.7", 1), **scope}, None, send))
    return messages[0]["status"]


def responding(status):
    async def app(scope, receive, send):
        await send({"type": "http.response.start", "status": status})
        await send({"type": "http.response.body"})

    return app


class Middleware(unittest.TestCase):
    def test_shutdown_of_the_server_frees_the_slot_of_a_background_task(self):
        client = tokenring.AsyncClient(URL, timeout=60)

        async def app(scope, receive, send):
            async with client.slot("one", "lifespan"):
                self.assertFalse(free("lifespan"))
                await send({"type": "lifespan.shutdown.complete"})
                self.assertTrue(free("lifespan"))

        asyncio.run(asgi.RateLimitMiddleware(app, client)({"type": "lifespan"}, None, mock.AsyncMock()))

    def test_path_is_below_the_root(self):
        seen = []
        app = asgi.RateLimitMiddleware(responding(200), FakeClient(), choose=lambda request: seen.append(request.path) or tokenring.SKIP)
        for path in "/api/login", "/login", "/api", "/apiary":
            serve(app, root_path="/api", path=path)
        self.assertEqual(seen, ["/login", "/login", "/", "/apiary"])

    def test_address_with_a_port(self):
        fake = FakeClient()
        for client in "203.0.113.9:5000", "[2001:db8::1]:5000":
            serve(asgi.RateLimitMiddleware(responding(200), fake), client=(client, 0))
        self.assertEqual([call.keys for call in fake.calls], [["203.0.113.9"], ["2001:db8::/64"]])

    def test_repeated_header_in_an_unknown_framework(self):
        fake = FakeClient()
        app = asgi.RateLimitMiddleware(responding(200), fake, choose=lambda request: tokenring.Check("api", request.headers.get("X-Api-Key")))
        headers = [(b"accept", b"a"), (b"accept", b"b"), (b"x-api-key", b"k")]
        statuses = [serve(app, headers=headers + [(b"x-api-key", second)]) for second in (b"k", b"other")]
        self.assertEqual((statuses, [call.keys for call in fake.calls]), ([200, 400], [["k"]]))

    def test_slot_outlasts_the_client(self):
        async def app(scope, receive, send):
            await receive()
            await asyncio.sleep(0.05)
            held.append(not free("192.0.2.8"))

        async def left():
            return {"type": "http.disconnect"}

        held, client = [], tokenring.AsyncClient(URL, timeout=60)
        asyncio.run(asgi.RateLimitMiddleware(app, client, limit="one")({"type": "http", "path": "/", "client": ("192.0.2.8", 1)}, left, None))
        self.assertEqual((held, free("192.0.2.8")), ([True], True))

    def test_counts(self):
        """Slots are released and not refunded, each quota gets its own period, and a later settle charges all that was used."""
        client, limits = tokenring.AsyncClient(URL, timeout=60), ["one", "tokens", "monthly", "window"]
        for status, left in (503, [1, 1000, 1000, 20]), (200, [1, 990, 995, 19]):
            app = asgi.RateLimitMiddleware(responding(status), client, choose=lambda request: tokenring.Check(limits, "counts", cost=[1, 10, 5, 1]),
                                           counts=lambda status: status < 500)
            self.assertEqual((serve(app), [part.remaining for part in limiter.check(limits, "counts", cost=0).results]), (status, left))

        environ = {"REMOTE_ADDR": "192.0.2.9"}
        setup_testing_defaults(environ)
        wsgi.RateLimitMiddleware(lambda _, start: start("503 Busy", []), limiter, limit="tokens", counts=lambda status: False)(environ, lambda *_: [])
        self.assertEqual(limiter.settle(environ["tokenring.result"], 30).used, 30)

    def test_counts_without_a_result(self):
        fake = FakeClient()
        with self.assertRaisesRegex(TypeError, "counts returned NoneType"):
            serve(asgi.RateLimitMiddleware(responding(200), fake, counts=lambda status: None))
        self.assertEqual([call.operation for call in fake.calls], ["check"])

    def test_unchecked_result_can_be_settled(self):
        async def app(scope, receive, send):
            result = scope["tokenring.result"]
            self.assertEqual((result.key, await client.settle(result, 340)), ("192.0.2.7", None))
            await responding(200)(scope, receive, send)

        client = tokenring.AsyncClient(URL, timeout=60)
        with self.assertLogs("tokenring") as logs:
            self.assertEqual(serve(asgi.RateLimitMiddleware(app, client, limit="apo")), 200)
        self.assertIn("340 tokens of apo were not counted", logs.output[-1])

    def test_full_queue_does_not_fail_open(self):
        async def flood(url):
            client = tokenring.AsyncClient(url, timeout=3600)
            checks = [asyncio.create_task(client.check("twenty", "flood")) for _ in range(10_000)]
            await asyncio.sleep(0)
            return await client.check("twenty", "flood"), any(check.done() for check in checks)

        with socket.create_server(("127.0.0.1", 0)) as silent, self.assertLogs("tokenring"):
            result, ended = asyncio.run(flood(f"http://127.0.0.1:{silent.getsockname()[1]}"))
        self.assertEqual((result.allowed, result.degraded, ended), (False, True, False))


def unlimited_view():
    return "served"


class Fake(unittest.TestCase):
    @classmethod
    def setUpClass(cls):
        import django
        from django.conf import settings
        settings.configure(INSTALLED_APPS=["django.contrib.auth", "django.contrib.contenttypes"], SECRET_KEY="unused", ALLOWED_HOSTS=["*"])
        django.setup()

    def test_verdicts(self):
        fake = FakeClient({"login": 2}, slots={"reports": 1}, on_failure="deny")
        self.assertEqual([fake.check(["api", "login"], "a").allowed for _ in range(3)], [True, True, False])
        fake.refund("login", "a")
        fake.deny("api", "b", retry_after=5)
        self.assertEqual([fake.check("login", "a").allowed, fake.check("api", "a").allowed, fake.check("api", "b").retry_after], [True, True, 5])
        with fake.slot("reports", "a"), self.assertRaises(tokenring.RateLimited), fake.slot("reports", "a"):
            pass
        self.assertTrue(fake.check("reports", "a"))
        fake.fail()
        self.assertFalse(fake.check("api", "c"))
        with self.assertRaises(tokenring.Refused):
            fake.check("api", "")
        fake.reset()
        self.assertEqual((fake.check("api", "b").allowed, len(fake.calls)), (True, 1))

    def test_pause(self):
        fake, both = FakeClient({"tokens": 10}), ["requests", "tokens"]
        self.assertEqual([part.remaining for part in fake.wait(both, "a", cost=[1, 7]).results][1:], [3])
        fake.pause("tokens", "a", 3600)
        self.assertGreater(fake.pause("tokens", "a", 1).paused_for, 3000)
        with self.assertRaises(tokenring.RateLimited) as raised:
            fake.wait(both, "a", timeout=60)
        self.assertEqual((raised.exception.result.limit, fake.check(both, "b").allowed), ("tokens", True))
        fake.fail()
        self.assertTrue(fake.pause("tokens", "b", 3600).degraded)
        self.assertFalse(fake.check(both, "b"))
        fake.reset()
        self.assertTrue(fake.check(both, "b"))
        self.assertTrue(fake.check(both, "a"))

    def test_wait_without_tokens(self):
        fake = FakeClient({"vendor": 1})
        fake.wait("vendor", "a")
        with self.assertRaisesRegex(tokenring.RateLimited, "waiting would not help"):
            fake.wait(["api", "vendor"], "a", timeout=30)
        self.assertEqual(fake.check("vendor", "a").headers["Retry-After"], "60")

    def test_in_an_event_loop(self):
        async def work():
            async with fake.slot("tokens", "a", cost=100, plan="pro") as estimate:
                await fake.settle(estimate, 30)

        fake = FakeClient()
        asyncio.run(work())
        self.assertEqual([(call.operation, call.costs, call.plan) for call in fake.calls], [("check", [100], "pro"), ("refund", [70], "pro")])

    def test_flask(self):
        import flask
        from tokenring.flask import Limiter
        app, routes = flask.Flask(__name__), Limiter(limiter)
        routes.init_app(app)
        app.get("/")(routes.limit("api")(routes.limit("stream")(lambda: flask.Response(iter([b"chunk"])))))
        routes.client = FakeClient({"api": 3}, slots={"stream": 1})
        first, beside = app.test_client().get("/"), app.test_client().get("/")
        first.close()
        statuses = [first.status_code, beside.status_code] + [app.test_client().get("/", buffered=True).status_code for _ in range(2)]
        self.assertEqual((statuses, first.headers["RateLimit"]), ([200, 429, 200, 429], '"stream";r=0, "api";r=2'))

    def test_flask_with_error_handlers(self):
        import flask
        from tokenring.flask import Limiter
        from werkzeug.exceptions import HTTPException
        app, blueprint, fake = flask.Flask(__name__), flask.Blueprint("part", __name__), FakeClient({"api": 1, "404": 1}, slots={"one": 1})
        routes = Limiter(fake, app)
        blueprint.errorhandler(Exception)(lambda error: error if isinstance(error, HTTPException) else ("failed", 500))
        blueprint.get("/part")(routes.limit("api", key=lambda prefix="user": prefix)(lambda: "served"))
        app.register_blueprint(blueprint)
        app.errorhandler(404)(routes.limit("404")(lambda error: ("missing", 404)))
        app.get("/gone", endpoint="gone")(routes.limit("one")(lambda: flask.abort(410)))
        routes.limit("api")(app.get("/misplaced")(lambda: "served"))
        with self.assertLogs("tokenring") as logs:
            responses = [app.test_client().get(path) for path in ("/part", "/part?other", "/missing", "/missing", "/gone", "/gone")]
        self.assertEqual([response.status_code for response in responses], [200, 429, 404, 429, 410, 410])
        self.assertEqual(["has no limit" in line for line in logs.output], [True])
        with self.assertRaisesRegex(TypeError, "limit_all"):
            routes.limit("api")(blueprint)

    def test_flask_enforces_a_limit_above_the_route(self):
        import flask
        from tokenring.flask import Limiter
        routes, blueprint = Limiter(FakeClient({"api": 2, "wide": 100})), flask.Blueprint("part", __name__)

        @routes.limit("wide")
        @routes.limit("api")
        @blueprint.get("/")
        def index():
            return "served"

        routes.limit("api")(unlimited_view)  # a limited copy, for another caller
        for _ in range(2):  # as with an application factory
            app = flask.Flask(__name__)
            routes.init_app(app)
            app.register_blueprint(blueprint)
            app.get("/unlimited")(unlimited_view)
            routes.client.reset()
            with self.assertLogs("tokenring"):
                statuses = [app.test_client().get(path).status_code for path in ("/", "/", "/", "/unlimited")]
            self.assertEqual((statuses, len(routes.client.calls)), ([200, 200, 429, 200], 6))

    def test_flask_calls_its_handler_for_429(self):
        import flask
        from tokenring.flask import Limiter
        from werkzeug.exceptions import HTTPException
        for handlers, body in ([429], "429"), ([429, tokenring.RateLimited], "RateLimited"), ([Exception], "rate_limited"):
            app, fake = flask.Flask(__name__), FakeClient()
            fake.deny("api")
            app.get("/route", endpoint="route")(Limiter(fake, app).limit("api")(lambda: "served"))
            app.get("/slot")(lambda: fake.slot("api", "k").__enter__())
            for kind in handlers:
                app.errorhandler(kind)(lambda error, kind=kind: (str(kind), 429))
            for path in "/route", "/slot":
                response = app.test_client().get(path)
                self.assertEqual((response.status_code, body in response.text), (429, True), response.text)
                self.assertTrue("Retry-After" in response.headers or (body, path) == ("RateLimited", "/slot"))
        app.handle_user_exception = lambda error: error if isinstance(error, HTTPException) else ("failed", 500)  # as Flask-RESTful does
        self.assertEqual(app.test_client().get("/slot").status_code, 429)

    def test_flask_refunds_only_before_the_handler(self):
        import flask
        import flask.views
        from tokenring.flask import Limiter
        app = flask.Flask(__name__)
        routes = Limiter(limiter, app)
        routes.limit_all(app, "tokens", key=lambda request: "flask" + request.path)
        denied = routes.limit("twenty", cost=21)

        class Method(flask.views.MethodView):
            get = denied(lambda self: "served")

        class Helper(flask.views.MethodView):
            mail = denied(lambda self: "mailed")

            def get(self):
                return self.mail()

        app.add_url_rule("/method", view_func=Method.as_view("method"))
        app.add_url_rule("/helper", view_func=Helper.as_view("helper"))
        app.add_url_rule("/class", view_func=denied(Helper.as_view("class")))
        for path, billed in ("/method", 0), ("/class", 0), ("/helper", 1):
            self.assertEqual((app.test_client().get(path).status_code, limiter.check("tokens", "flask" + path, cost=0).used), (429, billed), path)

    def test_timeouts_that_keep_a_slot(self):
        from fastapi import Depends, FastAPI, HTTPException
        from fastapi.testclient import TestClient
        from tokenring.fastapi import Limiter
        for error in None, HTTPException(504), RuntimeError():
            app, fake, began, end = FastAPI(), FakeClient(slots={"one": 1}), threading.Event(), threading.Event()

            @app.get("/", dependencies=[Depends(Limiter(fake, app).limit("one"))])
            async def report():
                work = asyncio.create_task(asyncio.to_thread(lambda: (began.set(), end.wait())))
                await asyncio.to_thread(began.wait)
                try:
                    await asyncio.wait_for(work, 0.01)
                except asyncio.TimeoutError as timeout:
                    raise error or timeout

            with TestClient(app, raise_server_exceptions=False) as browser:
                statuses = [browser.get("/").status_code for _ in range(2)]
                end.set()
            self.assertEqual(statuses[1], 429, error)

    def test_django_login_form(self):
        from django.contrib.auth.views import LoginView
        from django.test import RequestFactory, override_settings
        from django.urls import ResolverMatch
        from django.utils.decorators import method_decorator
        from django.views.decorators.cache import never_cache
        from django.views.decorators.csrf import csrf_protect
        from tokenring.django import limit
        limited = limit("login", counts=lambda status: status != 302)

        def subclass(**members):
            return type("Login", (LoginView,), members)

        def own(name):
            return subclass(**{name: lambda self, *args, **kwargs: getattr(LoginView, name)(self, *args, **kwargs)})

        def basic_auth(view):
            return functools.wraps(view)(lambda *args, **kwargs: view(*args, **kwargs))

        def on_dispatch(view_class, *decorators):
            return method_decorator(decorators, name="dispatch")(view_class).as_view()

        exempt = [
            limited(LoginView.as_view()), limited(never_cache(subclass(template_name="own").as_view())), limited(own("form_valid").as_view()),
            on_dispatch(subclass(), limited), on_dispatch(subclass(), basic_auth, limited), limited(csrf_protect(LoginView.as_view())),
            on_dispatch(method_decorator([limited, never_cache], name="dispatch")(subclass()), limited),
        ]
        checked = [
            *(limited(own(name).as_view()) for name in ("get", "dispatch", "setup", "get_context_data")), limited(basic_auth(LoginView.as_view())),
            on_dispatch(own("get"), limited), on_dispatch(own("dispatch"), limited), on_dispatch(subclass(), limited, basic_auth),
            on_dispatch(method_decorator(basic_auth, name="dispatch")(subclass()), limited), limited(on_dispatch(subclass(), basic_auth)),
        ]
        for at, view in enumerate(exempt + checked):
            request, fake = RequestFactory().get("/"), FakeClient()
            request.resolver_match = ResolverMatch(view, (), {})
            fake.deny("login")
            with override_settings(TOKENRING={"client": fake}):
                self.assertEqual(view(request).status_code, 200 if view in exempt else 429, at)

    def test_django_refunds_only_before_the_handler(self):
        from django.test import RequestFactory, override_settings
        from django.urls import ResolverMatch
        from django.utils.decorators import method_decorator
        from django.views import View
        from tokenring.django import limit
        denied = limit("twenty", cost=21)

        class Method(View):
            @method_decorator(denied)
            def get(self, request):
                pass

        class Helper(View):
            def get(self, request):
                return Method().get(request)

        class Derived(method_decorator(denied, name="dispatch")(type("Base", (View,), {}))):
            def dispatch(self, request):
                return super().dispatch(request)

        def without_wraps(inner):
            return lambda request: inner(request)

        unbilled = {"method": Method.as_view(), "class": denied(Helper.as_view()), "base": Derived.as_view()}
        unbilled["plain"] = without_wraps(denied(lambda request: None))
        for name, view in {**unbilled, "helper": Helper.as_view()}.items():
            billed = int(name not in unbilled)
            request, view = RequestFactory().get("/"), limit("tokens", key=lambda: "django-" + name)(view)
            request.resolver_match = ResolverMatch(view, (), {})
            with override_settings(TOKENRING={"client": limiter}):
                self.assertEqual((view(request).status_code, limiter.check("tokens", "django-" + name, cost=0).used), (429, billed), name)

    def test_failover_to_a_name_that_resolves_later(self):
        resolve, port = socket.getaddrinfo, os.environ["NODE"].rpartition(":")[2]
        slowly = mock.patch("socket.getaddrinfo", lambda host, *args, **options: time.sleep(0.3) or resolve("127.0.0.1", *args, **options))
        with slowly, self.assertLogs("tokenring"):
            client = tokenring.Client(["http://127.0.0.1:1", f"http://slow.test:{port}"], timeout=60, on_failure="raise")
            self.assertTrue(client.check("large", "k"))

    def test_no_thread_before_uwsgi_forks(self):
        uwsgi = mock.Mock(worker_id=lambda: 0, masterpid=os.getpid)
        with socket.create_server(("127.0.0.1", 0)) as silent, mock.patch.dict("sys.modules", uwsgi=uwsgi), self.assertLogs("tokenring"):
            before = set(threading.enumerate())
            client = tokenring.Client([f"http://localhost:{silent.getsockname()[1]}"], timeout=0.1, on_failure="deny")
            self.assertTrue(client.check("api", "k").degraded)
            self.assertEqual(set(threading.enumerate()) - before, set())

    def test_late_response_is_not_read(self):
        """The response arrives at the moment at which the call has handed its exchange over, to be refunded."""
        from tokenring._threads import Runner
        for status, body in (200, {"allowed": True}), (400, {"error": {"code": "invalid_argument", "message": "closed"}}):
            def respond(runner, step):
                if step.resumes:
                    step.steps.gi_frame.f_locals["exchange"].outcome = Response(status, [], body)

            with socket.create_server(("127.0.0.1", 0)) as silent, mock.patch.object(Runner, "spawn", respond), self.assertLogs("tokenring"):
                result = tokenring.Client([f"http://127.0.0.1:{silent.getsockname()[1]}"], timeout=0.1, on_failure="deny").check("api", "k")
            self.assertEqual((result.allowed, result.degraded), (False, True))

    def test_django(self):
        from django.core.exceptions import ImproperlyConfigured
        from django.http import StreamingHttpResponse
        from django.template.response import SimpleTemplateResponse
        from django.test import RequestFactory, override_settings
        from tokenring.django import RateLimitMiddleware, limit
        view = limit("stream")(lambda request: StreamingHttpResponse(iter([b"chunk"])))
        with override_settings(TOKENRING={"client": FakeClient(slots={"stream": 1})}):
            first, beside = view(RequestFactory().get("/")), view(RequestFactory().get("/"))
            first.close()
            self.assertEqual([first.status_code, beside.status_code, view(RequestFactory().get("/")).status_code], [200, 429, 200])
        with override_settings(TOKENRING={"client": (fake := FakeClient(slots={"one": 1}))}):
            template = mock.Mock(render=lambda context, request: str(fake.check("one", "127.0.0.1", cost=0).remaining))
            page = limit("one")(lambda request: SimpleTemplateResponse(template))(RequestFactory().get("/")).render()
            self.assertEqual((page.content, fake.check("one", "127.0.0.1", cost=0).remaining), (b"0", 1))
            for status, operations in (503, ["check", "refund"]), (403, ["check"]):
                fake.reset()
                failing = mock.Mock(side_effect=type("APIException", (Exception,), {"status_code": status}), __name__="view")
                with self.assertRaises(Exception):
                    limit("api", counts=lambda status: status == 401)(failing)(RequestFactory().get("/"))
                self.assertEqual([call.operation for call in fake.calls], operations)
        with self.assertRaisesRegex(TypeError, "method_decorator"):
            limit("api")(lambda self, request: None)
        with override_settings(TOKENRING={"client": limiter, "limits": "a"}), self.assertRaisesRegex(ImproperlyConfigured, "unknown name 'limits'"):
            RateLimitMiddleware(view)

    def test_fastapi(self):
        from fastapi import Depends, FastAPI
        from fastapi.testclient import TestClient
        from tokenring.fastapi import Limiter
        app, routes = FastAPI(), Limiter(FakeClient({"api": 1}))
        app.get("/", dependencies=[Depends(routes.limit("api"))])(lambda: "served")
        forgetful = FastAPI(routes=app.routes)
        routes.init_app(app)
        app.mount("/mounted", FastAPI(routes=forgetful.routes))
        with TestClient(app) as browser:
            self.assertEqual([browser.get(path).status_code for path in ("/", "/", "/mounted/")], [200, 429, 429])
        with self.assertRaisesRegex(TypeError, "not a decorator"):
            routes.limit("api")(lambda: "served")
        with self.assertRaisesRegex(RuntimeError, "init_app"):
            TestClient(forgetful).get("/")


class Pickles(unittest.TestCase):
    def test_take_keeps_the_state_of_v060(self):
        """A job queue can hold a Result across an upgrade."""
        take, = limiter.check("large", "k")._unsettled
        self.assertEqual(take.__getstate__(), [take.call, 0, None, True, True, False, False])


class Batches(unittest.IsolatedAsyncioTestCase):
    async def test_cancelled_check_does_not_count(self):
        """It is cancelled while its batch is sent. Its neighbours get their verdicts."""
        loop, requests = asyncio.get_running_loop(), []
        send = loop.sock_sendall

        async def send_and_cancel(sock, data):
            requests.append(data)
            checks[1].cancel()
            while not checks[1].done():
                await asyncio.sleep(0)
            await send(sock, data)

        async with tokenring.AsyncClient(URL, timeout=60, on_failure="deny") as client:
            with mock.patch.object(loop, "sock_sendall", wraps=send) as sent:
                while not any(b'{"checks":[{' in call.args[1] for call in sent.call_args_list):
                    await asyncio.gather(*(client.check("tokens", "batch", cost=0) for _ in range(2)))
            with mock.patch.object(loop, "sock_sendall", send_and_cancel):
                checks = [asyncio.create_task(client.check("tokens", "batch", cost=cost)) for cost in (1, 2, 4)]
                self.assertEqual([(await checks[0]).used, (await checks[2]).used, len(requests)], [1, 7, 1])
        self.assertEqual(limiter.check("tokens", "batch", cost=0).used, 5)


class EventHooks(unittest.TestCase):
    def get(self, hooks, status=200, headers=None, kind="Client"):
        import httpx
        vendor = httpx.MockTransport(lambda request: httpx.Response(status, headers=headers))
        return getattr(httpx, kind)(event_hooks=hooks, transport=vendor).get("https://vendor.example:8443/a")

    def test_waits_and_pauses(self):
        async def get_async(fake, *response):
            return await self.get(fake.event_hooks("api"), *response, kind="AsyncClient")

        for status, headers, pauses in [
            (200, {"retry-after": "9"}, []), (429, {}, [1]), (429, {"retry-after-ms": "70"}, [0.07]), (429, {"retry-after": "0"}, []),
            (503, {}, []), (503, {"retry-after": "9"}, [9]),
        ]:
            fakes = FakeClient(), FakeClient()
            responses = self.get(fakes[0].event_hooks("api"), status, headers), asyncio.run(get_async(fakes[1], status, headers))
            for fake, response in zip(fakes, responses):
                self.assertEqual((response.status_code, response.extensions["tokenring.result"].key), (status, "vendor.example:8443"))
                self.assertEqual([call.duration for call in fake.calls], [None, *pauses])

    def test_mistakes(self):
        async def with_sync_http():
            self.get(tokenring.AsyncClient(URL).event_hooks())

        self.assertRaisesRegex(TypeError, "excludes", limiter.event_hooks, "api", choose=id)
        self.assertRaisesRegex(TypeError, "SKIP", self.get, limiter.event_hooks(choose=lambda request: None))
        self.assertRaisesRegex(tokenring.Refused, "missing", self.get, limiter.event_hooks("missing"))
        self.assertRaisesRegex(TypeError, "tokenring.Client", asyncio.run, with_sync_http())
        self.assertNotIn("tokenring.result", self.get(limiter.event_hooks(choose=lambda request: tokenring.SKIP), 429).extensions)


unittest.main()
