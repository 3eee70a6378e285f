"""The accepted work check, on a service whose slow heartbeat resembles the end of its work."""

import asyncio
import contextlib
from collections.abc import AsyncIterator
from signal import Signals

import pytest

from raftchaos.scan.checks import accepted_work
from raftchaos.scan.engine.engine import Engine, deployment_seconds
from raftchaos.scan.model.settings import ScanSettings
from raftchaos.scan.workloads.requests import RequestWorkload, Service
from tests.support.scanned_services import Dependencies, Endpoint

WORK_SECONDS = 1.0
RESPONSE_SECONDS = 1.8


class ExportService:
    """A service that answers slowly, as on a busy machine, and finishes each export after its response."""

    def __init__(self, dependencies: Dependencies) -> None:
        self._dependencies = dependencies
        self._tasks: list[asyncio.Task[None]] = []
        self.finishes_work = False
        self.heartbeat_seconds = 5.0

    async def export(self) -> int:
        await asyncio.sleep(RESPONSE_SECONDS)
        await self._dependencies.call("a", query="/started")
        self._tasks.append(asyncio.create_task(self._finish_export()))
        return 202

    async def _finish_export(self) -> None:
        await asyncio.sleep(WORK_SECONDS)
        await self._dependencies.call("a", query="/finished")

    async def _send_heartbeats(self) -> None:
        while True:
            await self._dependencies.call("a", query="/instances")
            await asyncio.sleep(self.heartbeat_seconds)

    async def start(self) -> None:
        await self.stop()
        self._tasks.append(asyncio.create_task(self._send_heartbeats()))

    async def signal(self, number: Signals) -> None:
        if self.finishes_work:
            await asyncio.sleep(2 * WORK_SECONDS)
        await self.stop()

    async def stop(self) -> None:
        for task in self._tasks:
            task.cancel()
        await asyncio.gather(*self._tasks, return_exceptions=True)
        self._tasks.clear()

    restart = start
    kill = stop

    def exit_code(self) -> int | None:
        return None if self._tasks else 0

    async def has_ended(self) -> bool:
        return not self._tasks

    async def is_listening(self) -> bool:
        return bool(self._tasks)

    async def development_server(self) -> None:
        """Return None, because this is no development server."""

    async def count_programs(self) -> int:
        return 1

    def frozen(self) -> contextlib.AbstractAsyncContextManager[None]:
        """Suspend nothing. In virtual time, requests that are sent at once also arrive at once."""
        return contextlib.nullcontext()

    def prepare_signal(self) -> None:
        """Do nothing, because there are no processes to find."""

    def expire_sessions(self) -> None:
        """Do nothing, because there is no login."""


@pytest.fixture
async def service(dependencies: Dependencies) -> AsyncIterator[ExportService]:
    export_service = ExportService(dependencies)
    yield export_service
    await export_service.stop()


@pytest.mark.simulation
@pytest.mark.parametrize("finishes_work", [False, True])
@pytest.mark.parametrize("heartbeat_seconds", [2.4, 4.4, 5.8, 6.2, 6.8])
async def test_only_finished_work_passes_despite_a_slow_heartbeat(
    dependencies: Dependencies, service: ExportService, heartbeat_seconds: float, finishes_work: bool
) -> None:
    """With these intervals, a heartbeat falls into one request or both, or follows both."""
    service.finishes_work = finishes_work
    service.heartbeat_seconds = heartbeat_seconds
    await service.start()
    endpoint = Endpoint("POST /exports", service.export, writes=True, good_statuses=(202,))
    settings = ScanSettings(timeout_seconds=2.0, recovery_seconds=2.0)
    workload = RequestWorkload(dependencies, Service([endpoint], service), settings)
    result = await Engine(workload, [accepted_work.CHECK], settings.budget_seconds).run()
    assert result.is_complete
    assert bool(result.passed) is finishes_work


@pytest.mark.parametrize(("learning_seconds", "expected"), [(10, 90), (50, 150), (200, 180)])
def test_many_or_slow_requests_leave_more_time_to_the_starts_and_the_stop(
    learning_seconds: float, expected: float
) -> None:
    assert deployment_seconds(600, learning_seconds) == expected
