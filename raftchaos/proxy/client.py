"""A client of the control protocol, for an event loop."""

from __future__ import annotations

import asyncio
import socket
from collections.abc import Sequence
from pathlib import Path
from typing import Any, Self, TypeVar

from raftchaos import limits
from raftchaos.core.interfaces import HasFileno
from raftchaos.core.proxied import NODE_LEASE, FaultSpec, ProxySpec
from raftchaos.core.tickets import Deal, Seen
from raftchaos.errors import FaultRefused, ProxyUnavailable, Refused
from raftchaos.files import socket_name
from raftchaos.model.proxy_statistics import ProxyStatistics
from raftchaos.proxy.channel import Channel, close_all
from raftchaos.proxy.control_messages import Answer, Dealt, Greeting, Lease, News, Request
from raftchaos.proxy.effects import Effects
from raftchaos.records.record import from_plain
from raftchaos.records.wire import BadFrame

T = TypeVar("T")


class ProxyClient:
    """One connection to a proxy process. Calls are made one after the other.

    Every call raises Refused if the process declines (FaultRefused for a fault), and ProxyUnavailable if it does not
    answer within `timeout` seconds, from when it is this call's turn; the connection is closed then.
    """

    def __init__(self, channel: Channel, path: Path) -> None:
        self._channel = channel
        self._path = path
        self._lock = asyncio.Lock()
        self._number = 0
        self._role = ""
        self._cut = False  # a call was given up half-way: the next one connects anew

    @classmethod
    async def connect(cls, path: Path, *, timeout: float = limits.CONTROL_CALL) -> Self:
        """Connect to the process that listens at `path`. Raises ProxyUnavailable."""
        return cls(await cls._opened(path, timeout), path)

    @staticmethod
    async def _opened(path: Path, timeout: float) -> Channel:
        sock = socket.socket(socket.AF_UNIX, socket.SOCK_STREAM)
        sock.setblocking(False)
        try:
            with socket_name(path) as name:
                async with asyncio.timeout(timeout):
                    await asyncio.get_running_loop().sock_connect(sock, name)
        except (OSError, TimeoutError) as error:
            sock.close()
            raise ProxyUnavailable(f"no proxy process answers at {path}: {error}") from None
        except asyncio.CancelledError:
            sock.close()
            raise
        return Channel(sock)

    @property
    def is_closed(self) -> bool:
        """Whether the connection is unusable."""
        return self._channel.closed and not self._cut

    def close(self) -> None:
        """Close the connection; the process continues. Idempotent."""
        self._cut = False
        self._channel.close()

    async def call(self, do: str, what: Any = None, kind: type[T] = Any, *, timeout: float = limits.CONTROL_CALL) -> T:  # type: ignore[assignment]
        """Send one request; returns its answer, of type `kind`."""
        answer, fds = await self.call_with_fds(do, what, kind, timeout=timeout)
        close_all(fds)
        return answer

    async def call_with_fds(
        self,
        do: str,
        what: Any,
        kind: type[T],
        fds: Sequence[int] = (),
        *,
        timeout: float = limits.CONTROL_CALL,
    ) -> tuple[T, list[int]]:
        """Send one request with file descriptors; returns the answer and its descriptors, for the caller to close."""
        try:
            async with self._lock, asyncio.timeout(timeout):
                answer, received = await self._exchange(do, what, fds, timeout)
            if answer.error is None:
                return from_plain(answer.answer, kind), received
        except (OSError, TimeoutError, ValueError) as error:  # a ValueError: it speaks otherwise
            self.close()
            raise ProxyUnavailable(
                f"the proxy process at {self._path} did not answer {do!r}: {str(error) or type(error).__name__}"
            ) from None
        close_all(received)
        raise (FaultRefused if do in ("inject", "set_faults") else Refused)(answer.error)

    async def _exchange(self, do: str, what: Any, fds: Sequence[int], timeout: float) -> tuple[Answer, list[int]]:
        if self._cut:
            self._channel = await self._opened(self._path, timeout)
            self._cut = False
            if self._role:
                await self._ask("hello", self._role, (), timeout)
        return await self._ask(do, what, fds, timeout)

    async def _ask(self, do: str, what: Any, fds: Sequence[int], timeout: float) -> tuple[Answer, list[int]]:
        if self._channel.closed:
            raise ConnectionError("the connection is closed")
        self._number += 1
        try:
            await self._channel.send(Request(self._number, do, what), fds, timeout=timeout)
            received = await self._channel.receive(Answer, timeout=timeout)
        except asyncio.CancelledError:
            self._cut = not self._channel.closed
            self._channel.close()  # an answer may still come; nobody would know to what
            raise
        if received is None:
            raise ConnectionError("the connection was closed")
        if received[0].id != self._number:
            close_all(received[1])
            raise BadFrame("an answer to another question")
        return received

    async def hello(self, *, role: str = "main", timeout: float = limits.CONTROL_CALL) -> Greeting:
        """Who answers. As "main" it keeps the process alive."""
        answer = await self.call("hello", role, Greeting, timeout=timeout)
        self._role = role
        return answer

    async def set_lease(self, end: float, lease: str = NODE_LEASE) -> None:
        """Extend a lease to `end` (CLOCK_BOOTTIME, seconds), if that is later."""
        await self.call("lease", Lease(end, lease))

    async def add_proxy(self, spec: ProxySpec, listener: HasFileno) -> str:
        """Hand over a listening socket (the caller keeps its own); returns the address at which the proxy listens."""
        answer, fds = await self.call_with_fds("add_proxy", spec, str, [listener.fileno()])
        close_all(fds)
        return answer

    async def remove_proxy(self, name: str) -> None:
        """End a proxy and its connections. Idempotent."""
        await self.call("remove_proxy", name)

    async def take_sockets(self) -> dict[str, socket.socket]:
        """Copies of the listening sockets, by the proxies' names."""
        names, fds = await self.call_with_fds("take_sockets", None, list[str])
        if len(names) != len(fds):
            close_all(fds)
            self.close()
            raise ProxyUnavailable(f"{len(fds)} sockets came for {len(names)} proxies")
        return {name: socket.socket(fileno=fd) for name, fd in zip(names, fds, strict=True)}

    async def set_faults(self, wanted: Sequence[FaultSpec]) -> dict[str, str]:
        """Make these the only faults; returns the keys of those that cannot begin, each with the reason."""
        return await self.call("set_faults", wanted, dict[str, str])

    async def inject(self, spec: FaultSpec) -> None:
        """Begin a fault, or change its values. Idempotent."""
        await self.call("inject", spec)

    async def revert(self, *keys: str) -> dict[str, Effects]:
        """End faults for good; returns what each did. Idempotent."""
        return await self.call("revert", keys, dict[str, Effects])

    async def active(self) -> dict[str, tuple[str, str]]:
        """Type and proxy of every fault that is active, by key."""
        return await self.call("active", None, dict[str, tuple[str, str]])

    async def effects(self) -> dict[str, Effects]:
        """What every fault did that the process knows, by key."""
        return await self.call("effects", None, dict[str, Effects])

    async def forget(self, key: str) -> None:
        """Drop the effect of an ended fault."""
        await self.call("forget", key)

    async def exchange(self, key_prefix: str, deal: Deal | None, at: float) -> Seen:
        """Give a deal to the faults of a search for weak spots; returns what they have seen since the last call."""
        return await self.call("exchange", Dealt(key_prefix, deal, at), Seen)

    async def cells(self) -> News:
        """Cells and log lines since the last call, and the traffic since the start."""
        return await self.call("cells", None, News)

    async def stats(self) -> dict[str, ProxyStatistics]:
        """The counters of each proxy by name."""
        return await self.call("stats", None, dict[str, ProxyStatistics])

    async def shutdown(self) -> None:
        """End the process."""
        await self.call("shutdown")
