"""A blocking handle for a program whose connections are captured; see `raftchaos.capture`.

The capture runs on an event loop in its own thread, so that the program can connect while the test is busy.
"""

import asyncio
import contextlib
from collections.abc import Iterable, Iterator, Sequence
from typing import Final

from raftchaos.capture.process import ProcessOptions, SupervisedProcess
from raftchaos.capture.router import CapturedDependency
from raftchaos.capture.session import Capture
from raftchaos.capture.untouched import UntouchedDestination
from raftchaos.client.api_client import Client
from raftchaos.common.errors import NotFound
from raftchaos.testing.injection import FaultInjector, Proxy, background_loop, run_on

_POLL_INTERVAL_SECONDS: Final = 0.01


class CapturedCommand:
    """A running program, and the proxies that its connections have got so far."""

    def __init__(
        self, injector: FaultInjector, loop: asyncio.AbstractEventLoop, capture: Capture, process: SupervisedProcess
    ) -> None:
        self._injector = injector
        self._loop = loop
        self._capture = capture
        self._process = process

    @property
    def pid(self) -> int:
        """The program's process ID."""
        return self._process.pid

    @property
    def exit_code(self) -> int | None:
        """The exit code, or the negated number of the fatal signal, or None while the program is running."""
        return self._process.exit_code()

    @property
    def proxies(self) -> list[Proxy]:
        """The proxies, in the order in which the program first connected to their servers."""
        return [self._handle(dependency) for dependency in self._capture.dependencies]

    @property
    def untouched_destinations(self) -> tuple[UntouchedDestination, ...]:
        """The destinations that got no proxy, each with the reason."""
        return self._capture.untouched_destinations

    def proxy(self, name: str, *, timeout: float = 10.0) -> Proxy:
        """Wait until the program has connected to a server, and return the proxy in front of it.

        Args:
            name: The name of the server, such as "redis", or its address.

        Raises:
            NotFound: The program has not connected to such a server within `timeout` seconds.
        """
        try:
            return self._handle(run_on(self._loop, asyncio.wait_for(self._wait_for_dependency(name), timeout)))
        except TimeoutError:
            labels = ", ".join(dependency.label for dependency in self._capture.dependencies) or "nothing"
            raise NotFound(f"the program has not connected to {name}; it has connected to {labels}") from None

    def wait(self, timeout: float = 60.0) -> int:
        """Wait until the program has exited, and return its exit code. Raise TimeoutError if it keeps running."""
        return run_on(self._loop, asyncio.wait_for(self._process.wait(), timeout))

    def restart(self) -> None:
        """Stop what is left of the program, and start it again. Its proxies and their faults remain."""
        run_on(self._loop, self._process.restart())

    async def _wait_for_dependency(self, name: str) -> CapturedDependency:
        while True:
            for dependency in self._capture.dependencies:
                if name in (dependency.label, dependency.address):
                    return dependency
            await asyncio.sleep(_POLL_INTERVAL_SECONDS)

    def _handle(self, dependency: CapturedDependency) -> Proxy:
        return Proxy(self._injector, dependency.proxy, dependency.listen, dependency.label)


@contextlib.contextmanager
def run_captured(
    injector: FaultInjector, command: Sequence[str], hosts: Iterable[str], options: ProcessOptions
) -> Iterator[CapturedCommand]:
    """Run a captured program for the duration of the block. `Capture.start` lists the errors."""
    resources = contextlib.AsyncExitStack()

    async def start() -> CapturedCommand:
        client = await resources.enter_async_context(Client([injector.peer]))
        proxies = await resources.enter_async_context(client.temporary_proxies())
        capture = await resources.enter_async_context(Capture(proxies, hosts=hosts))
        return CapturedCommand(injector, asyncio.get_running_loop(), capture, await capture.start(command, options))

    with background_loop() as loop:
        try:
            yield run_on(loop, start())
        finally:
            run_on(loop, resources.aclose())
