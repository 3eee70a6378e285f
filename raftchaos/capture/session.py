"""`Capture`, which starts commands whose connections go through proxies on this machine."""

import asyncio
import contextlib
from collections.abc import Callable, Iterable, Sequence
from dataclasses import replace
from typing import Self

from raftchaos.capture.hosts import HostPattern
from raftchaos.capture.notifications import check_support
from raftchaos.capture.process import ProcessOptions, SupervisedProcess
from raftchaos.capture.proxies import ProxyProvider
from raftchaos.capture.router import CapturedDependency, CaptureEvent, Router
from raftchaos.capture.traffic_relay import TrafficRelay
from raftchaos.capture.untouched import UntouchedDestination


class Capture:
    """A set of captured commands that share their proxies.

    This is an asynchronous context manager. On exit it stops the commands, except those in the foreground. The
    event loop must keep running, because the first connection to each destination waits for it.

    Args:
        proxies: The provider of the proxies, which must outlast the capture.
        hosts: Further destinations that get faults, in the forms that `HostPattern.parse` accepts.
        on_event: A function to call with each new dependency and each new untouched destination.
        traffic: Relays the connections to other machines that get no faults. Without it, they are direct.

    Raises:
        UsageError: One of the hosts is invalid.
    """

    def __init__(
        self,
        proxies: ProxyProvider,
        *,
        hosts: Iterable[str] = (),
        on_event: Callable[[CaptureEvent], None] | None = None,
        traffic: TrafficRelay | None = None,
    ) -> None:
        self._traffic = traffic
        self._hosts = [HostPattern.parse(host) for host in hosts]
        self._on_event = on_event or (lambda _: None)
        self._processes: list[SupervisedProcess] = []
        self._router: Router | None = None
        self._cleanup = contextlib.AsyncExitStack()
        self._proxies = proxies

    async def __aenter__(self) -> Self:
        return self

    async def __aexit__(self, *_: object) -> None:
        async with self._cleanup:
            await asyncio.gather(
                *(process.release() if process.is_foreground else process.stop() for process in self._processes)
            )

    @property
    def dependencies(self) -> tuple[CapturedDependency, ...]:
        """The dependencies to which the commands have connected, in the order of their first connections."""
        return () if self._router is None else tuple(self._router.dependencies.values())

    @property
    def untouched_destinations(self) -> tuple[UntouchedDestination, ...]:
        """The destinations whose connections got no proxy."""
        return () if self._router is None else self._router.untouched.destinations()

    async def start(self, command: Sequence[str], options: ProcessOptions | None = None) -> SupervisedProcess:
        """Start a command, and capture its connections and those of its descendants.

        Raises:
            CaptureUnavailable: Connections cannot be captured here. The command was not started.
            UsageError: The command does not exist or is not executable.
            RaftchaosError: The provider of the proxies does not respond.
        """
        check_support()
        if self._router is None:
            self._router = Router(self._proxies, self._hosts, self._processes, self._on_event, self._traffic)
            self._cleanup.push_async_callback(self._router.close)
        options = options or ProcessOptions()
        certificates = await self._router.prepare(command, options)
        # A supervisor can extend the trust stores only once, because it mounts its copies over them.
        options = replace(options, certificates=certificates, is_repeated=options.is_repeated and not certificates)
        process = SupervisedProcess(command, options, self._router)
        self._processes.append(process)  # Its first connection can come before `start` returns.
        try:
            await process.start()
        except BaseException:
            self._processes.remove(process)
            raise
        return process
