"""Tests of the runs of a real program: their clean-up after a cancellation, and their waits for a rate limit."""

import asyncio
import contextlib
import shlex
import sys
from collections.abc import AsyncIterator
from email.utils import formatdate
from pathlib import Path

import psutil
import pytest
from aiohttp import web
from multidict import CIMultiDict

from raftchaos.probes.http.response import HttpResponse, retry_after_seconds
from raftchaos.scan.inputs.plan import ScanNotStarted, ScanPlan
from raftchaos.scan.model.settings import ScanSettings
from raftchaos.scan.results.progress import FlowStarted, RateLimitReached, ScanEvent
from raftchaos.scan.targets.traffic_guard import TrafficGuard
from raftchaos.scan.workloads.flows import service as service_module
from raftchaos.scan.workloads.flows.runner import StepRequest, ignore_response
from raftchaos.scan.workloads.flows.service import ServiceFlows
from tests.support.simulated_shop.service import http_server
from tests.support.waiting import until

FLOW_STARTED = FlowStarted(Path(sys.executable).name)
CLIENT = """
import socket, sys
service, other, *statuses = map(int, sys.argv[1:])
for port, method, status in zip((service, other, service), (b"POST", b"GET", b"DELETE"), statuses):
    with socket.create_connection(("127.0.0.1", port)) as connection:
        connection.sendall(method + b" /note HTTP/1.0\\r\\n\\r\\n")
        assert int(connection.recv(99).split()[1]) == status
"""


class Notes:
    """A service with one note, and a flow that creates it, calls another server, and deletes it."""

    def __init__(self) -> None:
        self.has_note = False
        self.failures: dict[str, list[int]] = {"POST": [], "GET": [], "DELETE": []}
        """The statuses that the next requests with each method get. With 0, a request is served."""
        self.held_method: str | None = None
        self.is_holding = False
        self.events: list[ScanEvent] = []

    async def respond(self, request: web.BaseRequest) -> web.Response:
        if self.failures[request.method] and (status := self.failures[request.method].pop(0)):
            return web.Response(status=status, headers={"Retry-After": "0.01"})
        is_conflict = (request.method, self.has_note) in (("POST", True), ("DELETE", False))
        self.has_note = request.method != "DELETE"
        self.is_holding = request.method == self.held_method
        await until(lambda: request.method != self.held_method)
        return web.Response(status=409 if is_conflict else 200)

    @contextlib.asynccontextmanager
    async def flows(self, statuses: str = "200 200 200", **settings: float) -> AsyncIterator[ServiceFlows]:
        async with http_server(self.respond) as address, http_server(self.respond) as other:
            ports = [each.rpartition(":")[2] for each in (address, other)]
            flows = ServiceFlows(
                None,
                [f"http://{address}"],
                tuple,
                ScanSettings(**settings),
                self.events.append,
                TrafficGuard(ScanPlan()),
            )
            async with contextlib.AsyncExitStack() as stack:
                await flows.open([shlex.join([sys.executable, "-Sc", CLIENT, *ports, *statuses.split()])], stack)
                yield flows

    async def cancel_at(self, method: str, task: asyncio.Task[object]) -> None:
        self.held_method = method
        await until(lambda: self.is_holding)
        task.cancel()
        await asyncio.wait([task])


@pytest.fixture
def notes(monkeypatch: pytest.MonkeyPatch) -> Notes:
    monkeypatch.setattr("raftchaos.scan.proxies.rate_limit._MIN_PAUSE_SECONDS", 0.0)
    return Notes()


async def send(step: StepRequest) -> None:
    await step.set_up(ignore_response)
    await step.send(10.0)


async def test_a_run_cleans_up_wherever_it_was_cancelled(notes: Notes) -> None:
    async with notes.flows() as flows:
        create, delete = await flows.discover([], [])
        # The step of a trial, an earlier step, and the time between two requests.
        for step, method in ((create, "POST"), (delete, "POST"), (delete, "GET")):
            await notes.cancel_at(method, asyncio.create_task(send(step)))
            notes.held_method = None
            notes.failures["DELETE"] = [500]
            await flows.finish(None, is_interrupted=False)
            assert (notes.has_note, flows.has_unfinished_run) == (False, False)

        notes.failures["POST"] = [503]
        await send(create)
        notes.has_note = True  # The failed request has stored it.
        create.take_back()
        await flows.finish(None, is_interrupted=False)
        assert (notes.has_note, flows.has_unfinished_run) == (False, False)


async def test_a_run_cleans_up_if_the_scan_is_cancelled_before_it_knows_the_steps(notes: Notes) -> None:
    async with notes.flows() as flows:
        await notes.cancel_at("GET", asyncio.create_task(flows.discover([], [])))
        notes.held_method = None
    assert not notes.has_note


async def test_a_flow_whose_only_step_is_slow_is_told_to_raise_the_timeout(notes: Notes) -> None:
    notes.failures["POST"] = [200, 200]
    async with notes.flows("200", timeout_seconds=1e-9) as flows:
        with pytest.raises(ScanNotStarted, match="POST /note took longer than") as refusal:
            await flows.discover([], [])
    assert "--timeout" in refusal.value.hint
    assert flows.slow_requests == ["POST /note"]


@pytest.mark.simulation
async def test_a_run_that_does_not_end_in_time_is_noted(notes: Notes, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(service_module, "_FINISH_SECONDS", 0.05)
    async with notes.flows() as flows:
        _, delete = await flows.discover([], [])
        await notes.cancel_at("GET", asyncio.create_task(send(delete)))
        await flows.finish(None, is_interrupted=False)
        notes.held_method = None
    assert (notes.has_note, flows.has_unfinished_run) == (True, True)


@pytest.mark.parametrize("posts", [[429, 429], [0, 429]], ids=["first run", "second run"])
async def test_a_program_does_not_see_a_rate_limit(notes: Notes, posts: list[int]) -> None:
    notes.failures["POST"] = posts
    async with notes.flows() as flows:
        create, _ = await flows.discover([], [])
        notes.failures["DELETE"] = [429]
        await send(create)
        assert await create.tear_down(ignore_response) is None
    waits = [RateLimitReached("POST /note", 0.01), RateLimitReached("DELETE /note", 0.01)]
    assert notes.events == [FLOW_STARTED, *waits]
    assert not notes.has_note


async def test_a_run_is_repeated_if_its_client_gives_up_during_the_wait(notes: Notes) -> None:
    async with notes.flows() as flows:
        _, delete = await flows.discover([], [])
        notes.failures["POST"] = [429]
        notes.held_method = "POST"
        setting_up = asyncio.create_task(delete.set_up(ignore_response))
        await until(lambda: notes.is_holding)
        for process in psutil.Process().children(recursive=True):
            if CLIENT in process.cmdline():
                process.kill()
        notes.held_method = None
        assert await setting_up  # The first run has left its note behind.
        await delete.tear_down(ignore_response)
    assert not notes.has_note


async def test_a_program_gets_the_refusal_that_it_expects(notes: Notes) -> None:
    notes.failures["POST"] = [429] * 3
    async with notes.flows("429 200 200") as flows:
        step, _ = await flows.discover([], [])
        await step.set_up(ignore_response)
        assert await step.tear_down(ignore_response) is None
    assert (notes.events, notes.failures["POST"]) == ([FLOW_STARTED], [])


@pytest.mark.parametrize(
    ("text", "seconds"), [("7", 7.0), (formatdate(0, usegmt=True), 0.0), ("nan", None), ("", None)]
)
def test_retry_after_is_a_number_or_a_date(text: str, seconds: float | None) -> None:
    assert retry_after_seconds(HttpResponse(429, CIMultiDict({"Retry-After": text}), "", True)) == seconds
