"""Carries out steps with blocking I/O: the calls of Client, and the background work of both clients.

AsyncClient uses threads for that work too, since its event loop may be blocked, or may end after each call.
"""

from __future__ import annotations

import atexit
import os
import select
import socket
import sys
import threading
import time
import weakref
from concurrent import futures
from contextlib import suppress
from functools import cache

from ._core import Core
from ._errors import Error
from ._http import FAILURES, READ_SIZE, Connection, Exchange
from ._queue import MAX_IN_FLIGHT
from ._sender import Sender
from ._settings import Settings
from ._steps import LANES, Await, Sleep, Spawn, Step, Steps, T, start_thread
from ._turns import Turns


class Runner:
    """What a client keeps for one process. After a fork it is made anew, with the locks that gevent may have patched meanwhile."""

    def __init__(self, core: Core) -> None:
        self.core = core
        self._pid = os.getpid()
        self._turns = {lane: threading.Semaphore(MAX_IN_FLIGHT) for lane in LANES}
        self._essential: set[threading.Thread] = set()
        self._unstarted: list[Spawn] = []  # for a later call from a thread that may start them
        self.waiters = Turns()
        _runners.add(self)

    def in_this_process(self) -> Runner:
        """Parent and child of a fork would read each other's responses, and repeat each other's charges."""
        if self._pid != os.getpid():
            return Runner(self.core.forked())
        if self._unstarted:
            with suppress(IndexError):  # another thread has taken the rest
                for _ in range(len(self._unstarted)):
                    self.spawn(self._unstarted.pop(0))
        return self

    def run(self, steps: Steps[T], essential: bool = False) -> T:
        """Essential steps go on in the background if their caller is interrupted, as by gevent or a signal."""
        while True:
            try:
                step = next(steps)
            except StopIteration as stop:
                value: T = stop.value
                return value
            try:
                self._carry_out(step)
            except BaseException:
                sent = isinstance(step, Await) and step.exchange.sent  # going on could write the request twice
                if essential and not sent:
                    self.spawn(Spawn(self._go_on(step, steps), essential=True))
                else:
                    steps.close()
                raise

    def _carry_out(self, step: Step) -> None:
        if isinstance(step, Await):
            _advance(step)
        elif isinstance(step, Sleep) and step.until:
            futures.wait([step.until], step.seconds)
        elif isinstance(step, Sleep):
            time.sleep(step.seconds)
        elif isinstance(step, Spawn):
            self.spawn(step)
        else:
            turns = self._turns[step.lane]
            turns.acquire()
            step.end = turns.release

    def _go_on(self, interrupted: Step, steps: Steps[T]) -> Steps[None]:
        if not isinstance(interrupted, Spawn):  # whose thread has started
            yield interrupted
        try:
            yield from steps
        except Error as error:
            self.core.sender.complain("an interrupted operation failed", error)

    def spawn(self, step: Spawn) -> None:
        def run() -> None:
            try:
                self.run(step.steps)
            finally:
                self._essential.discard(thread)

        thread = threading.Thread(target=run, name="tokenring", daemon=True)
        if not start_thread(thread):
            self._unstarted.append(step)
        elif step.essential and thread.is_alive():
            self._essential.add(thread)

    def close(self) -> None:
        self.run(self.core.await_late())
        self._finish()
        self.run(self.core.leases.bind_all())
        self.core.sender.disconnect()
        _watch_child(self._pid)

    def exit(self) -> None:
        """Releases the slots of the work that ends with the process, such as that of daemon threads."""
        if self._pid == os.getpid():  # after a fork, they are still the parent's
            self.run(self.core.leases.release_all())
            self._finish()

    def _finish(self) -> None:
        for thread in list(self._essential):
            thread.join()
        self.run(self.core.finish())


_runners: weakref.WeakSet[Runner] = weakref.WeakSet()


@atexit.register  # at the import, so that it runs after the application's handlers, which may let its work finish
def _exit() -> None:
    for runner in list(_runners):
        runner.exit()


@cache
def _watch_child(pid: int) -> None:
    """A forked child of multiprocessing ends without _exit, but runs that module's finalizers.

    A node would release its slots too, but only after the parent's join() may have returned.
    """
    multiprocessing = sys.modules.get("multiprocessing")
    if multiprocessing and multiprocessing.parent_process():
        multiprocessing.util.Finalize(None, _exit_child, exitpriority=0)


def _exit_child() -> None:
    """Finalizers may run before the process waits for its threads, whose work keeps its slots."""
    def exit_last() -> None:
        while others := _awaited_threads():
            others[0].join()
        _exit()

    if _awaited_threads():
        threading.Thread(target=exit_last, name="tokenring-exit", daemon=False).start()
    else:
        _exit()


def _awaited_threads() -> list[threading.Thread]:
    exiting = threading.current_thread(), threading.main_thread()
    return [thread for thread in threading.enumerate() if thread not in exiting and not thread.daemon and thread.is_alive()]


class ClientBase:
    """Gives Client and AsyncClient the Runner of the present process."""

    def __init__(self, settings: Settings) -> None:
        self._latest = Runner(Core(settings, Sender(settings)))

    @property
    def _runner(self) -> Runner:
        self._latest = self._latest.in_this_process()
        return self._latest

    @property
    def _core(self) -> Core:
        return self._runner.core


def _advance(step: Await) -> None:
    while seconds := step.next_slice():
        began = time.monotonic()
        try:
            _transfer(step.exchange, seconds)
        except BlockingIOError:  # the socket was not ready after all
            pass
        except FAILURES as error:
            step.exchange.fail(error)
        step.timer.count_slice(began)


def _transfer(exchange: Exchange, seconds: float) -> None:
    """Does the next I/O of an exchange, unless the socket is not ready for so long."""
    connection = exchange.connection
    sock = connection.sock
    if not connection.connected:
        _connect(connection, (exchange.endpoint.ip, exchange.endpoint.port), seconds)
        return
    if exchange.unwritten and not _is_ready(sock, seconds, to_write=True):
        return
    exchange.unwritten += exchange.output()
    if exchange.unwritten:
        exchange.unwritten = exchange.unwritten[sock.send(exchange.unwritten):]
    if not exchange.unwritten and _is_ready(sock, seconds):
        exchange.receive(sock.recv(READ_SIZE))


def _is_ready(sock: socket.socket, seconds: float, to_write: bool = False) -> bool:
    """Waits with one system call. A timeout on the socket would need three more for each check, and each lets other threads run."""
    if not hasattr(select, "poll"):  # on Windows, and under eventlet
        return any(select.select([] if to_write else [sock], [sock] if to_write else [], [sock], seconds))
    poll = select.poll()
    poll.register(sock, select.POLLOUT if to_write else select.POLLIN)
    return bool(poll.poll(seconds * 1000))


def _connect(connection: Connection, address: tuple[str, int], seconds: float) -> None:
    if not connection.dialed:
        connection.dialed = True
        with suppress(BlockingIOError):
            connection.sock.connect(address)
    connection.connected = _is_ready(connection.sock, seconds, to_write=True)
    if error := connection.sock.getsockopt(socket.SOL_SOCKET, socket.SO_ERROR):
        raise OSError(error, os.strerror(error))
