"""Outside observation: the service behind the proxies, steady requests through them, and polls of every peer."""

import asyncio
import contextlib
import http.client
import socket
import threading
from collections.abc import Callable, Sequence
from typing import Any

from raftchaos.faults.netstack import nftables
from raftchaos.faults.rules.ruleset import TABLE_PREFIX
from tests.system.torture import network
from tests.system.torture.history import PROCESSES, RULES, History, Sample, Sighting, now
from tests.system.torture.machines import PROXIES, UPSTREAM_PORT, Machine

FAULT_MARK = "fault "
"""The body of an injected response begins with this prefix, followed by the ID of its task."""
SAMPLE_INTERVAL = 0.12
SAMPLE_TIMEOUT = 3.0
POLL_INTERVAL = 0.4
MANY = "many"
"""The task name for a fault that does not identify its task."""
SERVICE = b"service"
_ANSWER = b"HTTP/1.1 200 OK\r\nContent-Length: %d\r\nConnection: close\r\n\r\n%s" % (len(SERVICE), SERVICE)


class Worker(threading.Thread):
    """A thread that repeats an action in the namespace of one machine until it is closed."""

    def __init__(self, machine: Machine, action: Callable[[], None], pause: Callable[[], float], label: str) -> None:
        super().__init__(name=f"{label} {machine.name}", daemon=True)
        self.error: BaseException | None = None
        self._machine = machine
        self._action = action
        self._pause = pause
        self._end = threading.Event()

    def run(self) -> None:
        try:
            network.enter(self._machine.namespace)
            while not self._end.is_set():
                self._action()
                self._end.wait(self._pause())
        except BaseException as error:  # noqa: BLE001  # `close` raises it.
            self.error = error

    def close(self) -> None:
        """Stop the thread, and raise the error that ended it earlier, if any."""
        self._end.set()
        self.join(30)
        if self.error is not None:
            raise self.error


def close_all(workers: Sequence[Worker]) -> None:
    """Stop all workers, then raise the first error."""
    with contextlib.ExitStack() as stack:
        for worker in workers:
            stack.callback(worker.close)


class Services:
    """A tiny HTTP service behind the proxies of each machine, all served by one thread of this process."""

    def __init__(self, machines: Sequence[Machine]) -> None:
        self._listening: list[socket.socket] = []
        opener = threading.Thread(target=self._open, args=(machines,))
        opener.start()
        opener.join(10)
        if len(self._listening) != len(machines):
            self.close()
            raise AssertionError("the services behind the proxies do not listen")
        self._loop = asyncio.new_event_loop()
        self._thread = threading.Thread(target=self._serve, name="services", daemon=True)
        self._thread.start()

    def _open(self, machines: Sequence[Machine]) -> None:
        for machine in machines:
            # This affects only this short-lived thread. A socket stays in the namespace where it was created.
            network.enter(machine.namespace)
            self._listening.append(socket.create_server(("127.0.0.1", UPSTREAM_PORT), backlog=256))

    def _serve(self) -> None:
        asyncio.set_event_loop(self._loop)
        for listening in self._listening:
            self._loop.run_until_complete(asyncio.start_server(self._answer, sock=listening))
        self._loop.run_forever()

    async def _answer(self, reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        try:
            async with asyncio.timeout(SAMPLE_TIMEOUT):
                await reader.readuntil(b"\r\n\r\n")
                writer.write(_ANSWER)
                await writer.drain()
        except OSError, EOFError, TimeoutError:
            pass  # The proxy or its client is gone, which is expected in this test.
        finally:
            writer.close()

    def close(self) -> None:
        """Stop serving."""
        if hasattr(self, "_thread"):
            self._loop.call_soon_threadsafe(self._loop.stop)
            self._thread.join(10)
            for task in asyncio.all_tasks(self._loop):
                task.cancel()
            self._loop.run_until_complete(asyncio.sleep(0.05))
            self._loop.close()
        for listening in self._listening:
            listening.close()


def sample(node: str, proxy: str) -> Sample:
    """Send a request through a proxy of the machine whose namespace this thread is in."""
    start = now()
    connection = http.client.HTTPConnection("127.0.0.1", PROXIES[proxy], timeout=SAMPLE_TIMEOUT)
    try:
        connection.request("GET", "/", headers={"Connection": "close"})
        response = connection.getresponse()
        body = response.read().decode(errors="replace")
        if body.startswith(FAULT_MARK):
            result = body
        else:
            result = "ok" if body == SERVICE.decode() else f"{response.status} {body[:60]!r}"
    except (OSError, http.client.HTTPException) as error:
        result = type(error).__name__
    finally:
        connection.close()
    return Sample(node, proxy, start, now(), result)


def watchers(machines: Sequence[Machine], history: History) -> list[Worker]:
    """Return workers that send steady requests through each proxy and poll each peer."""
    workers = []
    for machine in machines:
        workers += [
            Worker(machine, _sampling(machine, proxy, history), lambda: SAMPLE_INTERVAL, f"{proxy} of")
            for proxy in PROXIES
        ]
        workers.append(Worker(machine, _polling(machine, history), lambda: POLL_INTERVAL, "looks at"))
        workers.append(Worker(machine, _counting(machine, history), lambda: POLL_INTERVAL, "faults without a proxy on"))
    return workers


def _counting(machine: Machine, history: History) -> Callable[[], None]:
    def count() -> None:
        for kind, is_active in ((RULES, rules_in_force), (PROCESSES, machine.paused)):
            start = now()
            result = f"{FAULT_MARK}{MANY}" if is_active() else "ok"
            history.samples.append(Sample(machine.name, kind, start, now(), result))

    return count


def rules_in_force() -> bool:
    """Return whether the kernel drops any packets for raftchaos in this thread's namespace."""
    return any(nftables.list_live(table) for table in nftables.list_tables() if table.startswith(TABLE_PREFIX))


def _sampling(machine: Machine, proxy: str, history: History) -> Callable[[], None]:
    return lambda: history.samples.append(sample(machine.name, proxy))


def _polling(machine: Machine, history: History) -> Callable[[], None]:
    def poll() -> None:
        response = machine.ask("GET", "/status?otherNodes=false", timeout=2.0)
        if response.status == 200:
            history.sightings.append(sighting(machine.name, response.body))

    return poll


def sighting(peer: str, status: dict[str, Any]) -> Sighting:
    """Convert a peer's status to a `Sighting`."""
    return Sighting(peer, now(), status["index"], status["stateHash"], status["role"], status["term"])
