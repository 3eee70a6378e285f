"""Notices the failure of any part of a capture, so that it is never mistaken for a failure of the service."""

import asyncio
import contextlib
from collections.abc import AsyncIterator, Coroutine

from raftchaos.common.errors import HostEnvironmentError, RaftchaosError


class SidecarFailed(HostEnvironmentError):
    """The sidecar, or a process that it needs, has failed. What the service has done since then means nothing."""

    def __init__(self, problem: str) -> None:
        super().__init__(
            f"the sidecar of raftchaos has failed: {problem}", hint="this says nothing about your service; try again"
        )


class Supervision:
    """Runs work in the background, and remembers the first failure."""

    def __init__(self) -> None:
        self.failure: asyncio.Future[SidecarFailed] = asyncio.get_running_loop().create_future()

    def fail(self, problem: str) -> SidecarFailed:
        """Record a failure, and return the first one."""
        if not self.failure.done():
            self.failure.set_result(SidecarFailed(problem))
        return self.failure.result()

    def check(self) -> None:
        """Raise `SidecarFailed` if anything has failed."""
        if self.failure.done():
            raise self.failure.result()

    @contextlib.asynccontextmanager
    async def running(self, work: Coroutine[None, None, object]) -> AsyncIterator[asyncio.Task[object]]:
        """Run a coroutine until the end of a block. Any exception from it is a failure."""
        task = asyncio.create_task(work)
        task.add_done_callback(self._record_failure)
        try:
            yield task
        finally:
            task.cancel()
            await asyncio.wait([task])

    def _record_failure(self, task: asyncio.Task[object]) -> None:
        if not task.cancelled() and (error := task.exception()) is not None:
            self.fail(error.message if isinstance(error, RaftchaosError) else _describe_unexpected(error))


def _describe_unexpected(error: BaseException) -> str:
    if isinstance(error, TimeoutError):
        return "it did not respond in time"
    return str(error) or f"an internal error has occurred ({type(error).__name__})"
