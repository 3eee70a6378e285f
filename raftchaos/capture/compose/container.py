"""The copy of the service: starting it, following its output, and signaling it."""

import asyncio
import contextlib
from collections.abc import AsyncIterator, Awaitable, Callable
from subprocess import PIPE, STDOUT
from typing import IO, Any, Final

import psutil

from raftchaos.capture.compose.docker import Container, Docker, DockerFailed
from raftchaos.capture.compose.supervision import Supervision

_OUTPUT_DRAIN_SECONDS: Final = 1.0


class ServiceContainer:
    """A container that can be started many times. Its methods raise `DockerFailed` or `SidecarFailed`."""

    def __init__(
        self, docker: Docker, settings: Container, supervision: Supervision, launch: Callable[[], Awaitable[object]]
    ) -> None:
        self.settings = settings
        self._docker = docker
        self._supervision = supervision
        self._launch = launch
        self._exited: asyncio.Future[int] | None = None
        self._waiting_client: asyncio.subprocess.Process | None = None
        self._following = contextlib.AsyncExitStack()

    async def start(self, output: IO[bytes] | None) -> None:
        """Start the stopped container. Its output goes to a file, or else to the streams of this process."""
        await self.close()
        self._supervision.check()
        self._exited = None
        await self._launch()
        self._exited = asyncio.get_running_loop().create_future()
        await self._following.enter_async_context(self._supervision.running(self._follow(output, self._exited)))

    async def close(self) -> None:
        """Stop following the container."""
        await self._following.aclose()

    async def _follow(self, output: IO[bytes] | None, exited: asyncio.Future[int]) -> None:
        since = (await self._inspect()).state.started_at
        follow_logs = ("logs", "--follow", f"--since={since}", self.settings.id)
        async with (
            self._docker.started(*follow_logs, stdout=output, stderr=output) as logs,
            self._docker.started("wait", self.settings.id, stdout=PIPE, stderr=STDOUT) as self._waiting_client,
        ):
            reply, _ = await self._waiting_client.communicate()
            if not reply.strip().isdigit():
                raise DockerFailed("wait", reply.decode(errors="replace") or "it was killed")
            with contextlib.suppress(TimeoutError):
                await asyncio.wait_for(logs.wait(), _OUTPUT_DRAIN_SECONDS)
            exited.set_result(int(reply))

    def check_client(self) -> None:
        """Raise `SidecarFailed` if the client that would report the container's exit is frozen."""
        if self._waiting_client is not None and self._waiting_client.returncode is None:
            with contextlib.suppress(psutil.NoSuchProcess):
                if psutil.Process(self._waiting_client.pid).status() == psutil.STATUS_STOPPED:
                    raise self._supervision.fail("`docker wait` is frozen")

    def exit_code(self) -> int | None:
        """Return the exit code, or None if the container has not exited."""
        return self._exited.result() if self._exited is not None and self._exited.done() else None

    async def wait(self) -> int:
        """Wait until the container has exited, and return its exit code."""
        assert self._exited is not None, "the container was started"
        endings: list[asyncio.Future[Any]] = [self._exited, self._supervision.failure]
        await asyncio.wait(endings, return_when=asyncio.FIRST_COMPLETED)
        self._supervision.check()
        return self._exited.result()

    async def signal(self, name: str) -> None:
        """Send a signal to the container's first process."""
        await self._run_unless_exited("kill", f"--signal={name}")

    async def stop(self, grace_seconds: int | None = None) -> None:
        """Send the container's stop signal, and kill it after this grace period, or else after its own."""
        if self.exit_code() is None and grace_seconds is None:
            await self._docker.stop([self.settings])
        elif self.exit_code() is None:
            await self._docker.run("stop", "-t", str(grace_seconds), self.settings.id)
        if self._exited is not None:
            await self.wait()

    @contextlib.asynccontextmanager
    async def paused(self) -> AsyncIterator[None]:
        """Freeze all processes of the container during a block."""
        try:
            await self._run_unless_exited("pause")
            yield
        finally:
            try:
                await self._docker.run("unpause", self.settings.id)
            except DockerFailed:
                if (await self._inspect()).state.paused:  # The engine resumes a container for some signals.
                    raise

    async def command_lines(self) -> list[list[str]]:
        """Return the words of the commands that run in the container."""
        table = await self._run_unless_exited("top")
        return [row.split() for row in table.decode(errors="replace").splitlines()]

    async def _run_unless_exited(self, *command: str) -> bytes:
        if self.exit_code() is None:
            try:
                return await self._docker.run(*command, self.settings.id)
            except DockerFailed:
                if self._exited is not None:  # The engine takes a moment to notice an exit.
                    await asyncio.wait([self._exited], timeout=_OUTPUT_DRAIN_SECONDS)
                if (await self._inspect()).state.running:
                    raise
        return b""

    async def _inspect(self) -> Container:
        return (await self._docker.inspect(self.settings.id))[0]
