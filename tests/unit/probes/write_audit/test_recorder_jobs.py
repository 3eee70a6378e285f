"""Tests of an audit that follows the jobs of a local service with a queue, through several tasks."""

import asyncio
from collections import deque
from collections.abc import AsyncIterator, Callable

import pytest
from aiohttp import web
from msgspec.structs import replace

from raftchaos.measurements.probe_failures import RecordsStillAppearing, UnexpectedStatus
from raftchaos.probes.access.interface import ProbePolicy
from raftchaos.probes.results.write_audit import WriteAuditRequest, WriteAuditStatus
from raftchaos.probes.runtime.access import DirectAccess
from raftchaos.probes.spec.load_parameters import LoadParameters
from raftchaos.probes.spec.write_audit import WriteAuditSpec
from raftchaos.probes.write_audit import jobs, recorder
from tests.support.ledgers import anomaly_ranges

TICK_SECONDS = 0.01
SETTLE_SECONDS = 0.2


class AuditedWorker:
    """A service with a queue, and its audit. In each tick, the audit queues a job and the worker does `speed` jobs."""

    def __init__(self, read_path: str) -> None:
        self.read_path = read_path
        self.queue = deque[str]()
        self.done = list[str]()
        self.speed = 5
        self.loses_jobs = False
        self.missing_status = 404

    async def post(self, request: web.Request) -> web.Response:
        if not self.loses_jobs:
            self.queue.append(await request.text())
        return web.Response(status=202)

    async def get(self, request: web.Request) -> web.Response:
        if request.path == "/search":
            query = request.query["name"]
            return web.json_response({"query": query, "jobs": [name for name in self.done if name == query]})
        name = request.match_info.get("name")
        if name is None:
            return web.json_response(self.done)
        return web.Response(text=name) if name in self.done else web.Response(status=self.missing_status)

    def open_audit(self, url: str) -> None:
        spec = WriteAuditSpec(read=url + self.read_path, settle_seconds=SETTLE_SECONDS)
        load = LoadParameters(url=f"{url}/jobs", method="POST", body="{record}", requests_per_second=1, audit=spec)
        self.request = WriteAuditRequest(load, 1, False, 20.0, 20.0, task="first", follows_jobs=True)
        self.audit = recorder.WriteAuditRecorder(self.request, DirectAccess(ProbePolicy()), lambda: True)

    def assign(self, **changes: object) -> None:
        self.request = replace(self.request, **changes)
        self.audit.update(self.request)

    async def run_until(self, is_reached: Callable[[WriteAuditStatus], object]) -> WriteAuditStatus:
        async with asyncio.timeout(30):
            while True:
                await self.audit.write()
                self.done += [self.queue.popleft() for _ in range(min(self.speed, len(self.queue)))]
                await asyncio.sleep(TICK_SECONDS)
                status = self.audit.take_report()
                assert status is not None
                if is_reached(status):
                    return status

    async def lose_jobs(self, count: int) -> None:
        self.loses_jobs = True
        for _ in range(count):
            await self.audit.write()
        self.loses_jobs = False

    async def verify(self) -> WriteAuditStatus:
        self.assign(is_due=True)
        return await self.run_until(lambda status: status.is_final)


@pytest.fixture
async def worker(monkeypatch: pytest.MonkeyPatch, request: pytest.FixtureRequest) -> AsyncIterator[AuditedWorker]:
    monkeypatch.setattr(jobs, "PASS_SECONDS", TICK_SECONDS)
    monkeypatch.setattr(jobs, "_MAX_READ_DELAY_SECONDS", 5 * TICK_SECONDS)
    monkeypatch.setattr(recorder, "_REREAD_INTERVAL_SECONDS", TICK_SECONDS)
    worker = AuditedWorker(getattr(request, "param", "/jobs/{record}"))
    app = web.Application()
    app.router.add_post("/jobs", worker.post)
    for path in ("/jobs", "/jobs/{name}", "/search"):
        app.router.add_get(path, worker.get)
    runner = web.AppRunner(app, shutdown_timeout=0.1)
    await runner.setup()
    await web.TCPSite(runner, "127.0.0.1", 0).start()
    worker.open_audit("http://{}:{}".format(*runner.addresses[0]))
    task = asyncio.create_task(worker.audit.run())
    yield worker
    task.cancel()
    await asyncio.wait([task])
    await runner.cleanup()


EACH_READ_URL = pytest.mark.parametrize("worker", ["/jobs/{record}", "/jobs", "/search?name={record}"], indirect=True)


@EACH_READ_URL
async def test_only_finished_jobs_are_reported_as_done(worker: AuditedWorker) -> None:
    worker.speed = 0
    status = await worker.run_until(lambda status: status.read_status and status.confirmed >= 10)
    assert (status.done, status.waiting, status.last_done_age_ms) == (0, status.confirmed, None)
    assert status.oldest_waiting_ms >= 100
    worker.speed = 5
    status = await worker.run_until(lambda status: status.done >= 10)
    assert status.last_done_age_ms is not None


@pytest.mark.parametrize(("missing_status", "is_failure"), [(404, False), (500, False), (403, True)])
async def test_a_refused_read_is_told_from_a_job_that_waits(
    worker: AuditedWorker, missing_status: int, is_failure: bool
) -> None:
    worker.speed = 0
    worker.missing_status = missing_status
    status = await worker.run_until(lambda status: status.read_status)
    assert (status.read_status, isinstance(status.read_failure, UnexpectedStatus)) == (missing_status, is_failure)


@EACH_READ_URL
async def test_lost_jobs_are_told_from_the_backlog_behind_them(worker: AuditedWorker) -> None:
    worker.speed = 0
    await worker.lose_jobs(3)
    await worker.run_until(lambda status: status.waiting >= 60)
    worker.speed = 2
    assert anomaly_ranges(await worker.verify())[0] == ((1, 3),)


async def test_jobs_that_wait_for_a_stopped_worker_are_never_lost(worker: AuditedWorker) -> None:
    await worker.run_until(lambda status: status.done)
    worker.speed = 0
    worker.assign(recovery_seconds=0.1, read_timeout_seconds=0.3)
    status = await worker.verify()
    assert (status.findings, status.failure) == (None, RecordsStillAppearing())


async def test_a_job_that_was_seen_and_is_discarded_later_is_lost(worker: AuditedWorker) -> None:
    await worker.run_until(lambda status: status.done >= 5)
    del worker.done[1]
    assert anomaly_ranges(await worker.verify())[0] == ((2, 2),)


async def test_a_round_takes_over_the_unverified_jobs_but_not_the_lost_ones(worker: AuditedWorker) -> None:
    await worker.lose_jobs(2)
    assert anomaly_ranges(await worker.verify())[0] == ((1, 2),)
    lost_number = 1 + (await worker.run_until(lambda _: True)).confirmed
    await worker.lose_jobs(1)

    worker.assign(task="second", is_due=False)
    status = worker.audit.take_report()
    assert (status.task, status.confirmed, status.done, status.is_final) == ("second", 0, 0, False)
    assert status.last_done_age_ms is not None
    assert anomaly_ranges(await worker.verify())[0] == ((lost_number, lost_number),)


async def test_a_round_is_not_blamed_for_a_task_that_ended_without_verification(worker: AuditedWorker) -> None:
    await worker.lose_jobs(2)
    worker.assign(is_due=True)
    worker.assign(task="second", is_due=False)
    assert anomaly_ranges(await worker.verify()) == [(), (), (), ()]
