"""Tests of a real program that polls for the result of a job."""

import contextlib
import shlex
import sys
from collections.abc import AsyncIterator

import pytest
from aiohttp import web

from raftchaos.scan.inputs.plan import ScanPlan
from raftchaos.scan.model.outcomes import ClientFailure
from raftchaos.scan.model.settings import ScanSettings
from raftchaos.scan.targets.traffic_guard import TrafficGuard
from raftchaos.scan.workloads.flows.runner import StepRequest, ignore_response
from raftchaos.scan.workloads.flows.service import ServiceFlows
from tests.support.simulated_shop.service import http_server

SLOW_JOB_POLLS = 10
CLIENT = """
import socket, sys
def call(method, path):
    with socket.create_connection(("127.0.0.1", int(sys.argv[1]))) as connection:
        connection.sendall(f"{method} {path} HTTP/1.0\\r\\n\\r\\n".encode())
        return connection.makefile().read().split()[-1]
job = call("POST", "/jobs")
try:
    while call("GET", f"/jobs/{job}") != "done":
        pass
finally:
    call("DELETE", f"/jobs/{job}")
"""


class Jobs:
    """A service whose latest job is done after a number of polls."""

    def __init__(self) -> None:
        self.needed_polls = 1
        self.shows_progress = False
        self.is_down = False
        self.poll_count = 0
        self.job_count = 0
        self.deleted_count = 0

    async def respond(self, request: web.BaseRequest) -> web.Response:
        if self.is_down:
            return web.Response(status=503)
        if request.method == "POST":
            self.job_count += 1
            self.poll_count = 0
            return web.Response(text=str(self.job_count))
        if request.method == "DELETE":
            self.deleted_count += 1
            return web.Response(text="deleted")
        self.poll_count += 1
        if self.poll_count >= self.needed_polls:
            return web.Response(text=f"{request.path} done")
        return web.Response(text=f"{request.path} {self.poll_count if self.shows_progress else 'waiting'}")


@pytest.fixture
def jobs() -> Jobs:
    return Jobs()


@pytest.fixture
async def steps(jobs: Jobs) -> AsyncIterator[list[StepRequest]]:
    """The steps that create, poll and delete. The flow is paused after the first, and its job is slow."""
    async with http_server(jobs.respond) as address, contextlib.AsyncExitStack() as stack:
        flows = ServiceFlows(
            None, [f"http://{address}"], tuple, ScanSettings(), lambda event: None, TrafficGuard(ScanPlan())
        )
        await flows.open([shlex.join([sys.executable, "-Sc", CLIENT, address.rpartition(":")[2]])], stack)
        discovered = list(await flows.discover([], []))
        jobs.needed_polls = SLOW_JOB_POLLS
        await discovered[0].set_up(ignore_response)
        await discovered[0].send(10.0)
        yield discovered


@pytest.mark.simulation
async def test_a_poll_for_lost_work_is_refused_and_the_flow_cleans_up(jobs: Jobs, steps: list[StepRequest]) -> None:
    create = steps[0]
    create.run.is_work_lost = lambda: jobs.poll_count >= 4

    assert await create.tear_down(ignore_response) is ClientFailure.LATER
    assert jobs.poll_count == 4
    assert jobs.deleted_count == jobs.job_count


async def test_a_poll_that_shows_progress_is_not_refused(jobs: Jobs, steps: list[StepRequest]) -> None:
    create = steps[0]
    create.run.is_work_lost = lambda: True
    jobs.shows_progress = True

    assert await create.tear_down(ignore_response) is None
    assert jobs.poll_count == SLOW_JOB_POLLS


async def test_a_flow_may_poll_on_its_way_to_the_step_of_a_trial(jobs: Jobs, steps: list[StepRequest]) -> None:
    create, _, delete = steps
    create.run.is_work_lost = lambda: True

    assert await delete.set_up(ignore_response)
    assert jobs.poll_count == SLOW_JOB_POLLS


async def test_a_flow_may_poll_for_the_work_of_a_further_send(jobs: Jobs, steps: list[StepRequest]) -> None:
    create = steps[0]
    create.run.is_work_lost = lambda: True
    create.take_back()

    await create.tear_down(ignore_response)

    assert jobs.poll_count == SLOW_JOB_POLLS


async def test_a_copied_read_keeps_its_record_after_an_outage(jobs: Jobs, steps: list[StepRequest]) -> None:
    poll = steps[1]
    jobs.needed_polls = 1
    await poll.set_up(ignore_response)
    await poll.send(10.0)
    await poll.tear_down(ignore_response)
    copy = poll.standalone_copy()
    before = await copy.send(10.0)
    jobs.is_down = True
    assert not (await copy.send(10.0)).is_good
    jobs.is_down = False
    job_count = jobs.job_count

    await copy.prepare()

    assert jobs.job_count == job_count
    assert (await copy.send(10.0)).content.hashes == before.content.hashes
