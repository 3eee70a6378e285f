"""Clients that keep one connection and never reconnect, so that a closed connection cannot go unnoticed."""

import http.client
import socket
import threading
from collections import Counter
from collections.abc import Callable, Mapping
from typing import Final, Self

import psutil

_TIMEOUT_SECONDS: Final = 20.0

Outcome = int | str
"""An HTTP status, 200 for a successful Redis command, or the name of an exception."""


class KeptAliveHttp:
    """One HTTP connection to a port on loopback."""

    def __init__(self, port: int) -> None:
        self._connection = http.client.HTTPConnection("127.0.0.1", port, timeout=_TIMEOUT_SECONDS)
        self._connection.connect()
        self._connection.auto_open = 0
        self.local_port: int = self._connection.sock.getsockname()[1]

    def ask(self) -> Outcome:
        """Send one request."""
        try:
            self._connection.request("GET", "/")
            with self._connection.getresponse() as response:
                response.read()
                return response.status
        except (OSError, http.client.HTTPException) as error:
            return type(error).__name__

    def close(self) -> None:
        self._connection.close()


class KeptAliveRedis:
    """One Redis connection to a port on loopback."""

    def __init__(self, port: int) -> None:
        self._socket = socket.create_connection(("127.0.0.1", port), _TIMEOUT_SECONDS)

    def ask(self) -> Outcome:
        """Send one command."""
        try:
            self._socket.sendall(b"*1\r\n$4\r\nPING\r\n")
            reply = self._socket.recv(64)
        except OSError as error:
            return type(error).__name__
        return 200 if reply == b"+PONG\r\n" else repr(reply)

    def close(self) -> None:
        self._socket.close()


class SteadyTraffic:
    """Lets each client send requests in a thread of its own during a `with` block, and counts their outcomes."""

    def __init__(self, clients: Mapping[str, Callable[[], Outcome]], interval_seconds: float = 0.05) -> None:
        self._interval_seconds = interval_seconds
        self.outcomes: dict[str, Counter[Outcome]] = {name: Counter() for name in clients}
        self._stop = threading.Event()
        self._threads = [threading.Thread(target=self._run, args=entry, daemon=True) for entry in clients.items()]

    def _run(self, name: str, ask: Callable[[], Outcome]) -> None:
        is_last = False
        while not is_last:  # One request follows the end of the block.
            is_last = self._stop.wait(self._interval_seconds)
            self.outcomes[name][ask()] += 1

    def __enter__(self) -> Self:
        for thread in self._threads:
            thread.start()
        return self

    def __exit__(self, *_: object) -> None:
        self._stop.set()
        for thread in self._threads:
            thread.join(2 * _TIMEOUT_SECONDS)

    def assert_none_failed(self) -> None:
        assert all(outcomes.keys() == {200} for outcomes in self.outcomes.values()), self.outcomes


def relaying_process(connection: KeptAliveHttp, candidates: list[psutil.Process]) -> psutil.Process:
    """Return the process that holds the other end of a connection."""
    (process,) = (process for process in candidates if _is_connected_to(process, connection.local_port))
    return process


def _is_connected_to(process: psutil.Process, port: int) -> bool:
    try:
        return any(entry.raddr and entry.raddr.port == port for entry in process.net_connections("tcp"))
    except psutil.NoSuchProcess:  # A peer has short-lived children.
        return False
