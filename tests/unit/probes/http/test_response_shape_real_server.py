"""Probes, loads and write audits apply the response baseline to the responses of a real server."""

import asyncio
import math
from collections.abc import AsyncIterator
from typing import Any

import pytest
from aiohttp import web
from msgspec.structs import replace

from raftchaos.measurements.probe_failures import (
    AmbiguousReadStatus,
    IncompleteBody,
    MediaTypeChanged,
    ProbeFailure,
    ReadBackFailed,
    RedirectChanged,
    SequenceFailed,
    UnexpectedStatus,
)
from raftchaos.probes.access.interface import ProbePolicy
from raftchaos.probes.catalog.http_requests import ResponseExpected, SequenceRequest
from raftchaos.probes.load.runner import LoadRunner
from raftchaos.probes.results.response_shapes import ResponseBaseline
from raftchaos.probes.results.write_audit import WriteAuditRequest
from raftchaos.probes.runtime.access import DirectAccess
from raftchaos.probes.runtime.ipc import LoadAssignment, LoadResult, ProbeAssignment, ProbeResult
from raftchaos.probes.runtime.runner import ProbeRunner
from raftchaos.probes.spec.load_parameters import LoadParameters
from raftchaos.probes.spec.resolved import ResolvedLoad, ResolvedProbe
from raftchaos.probes.spec.write_audit import WriteAuditSpec
from raftchaos.probes.write_audit import recorder
from tests.support.ledgers import anomaly_ranges, write_and_verify
from tests.support.waiting import until

KEY = "t/0"
SEQUENCE = ("/drafts", "/api")
API_IS_A_PAGE = SequenceFailed(2, "GET /api", MediaTypeChanged("text/html", ("application/json",)))


class Application:
    """A service that does not use 5xx statuses to report that it is broken."""

    def __init__(self) -> None:
        self.url = ""
        self.broken_paths: set[str] = set()
        self.orders: list[str] = []
        self.post_count = 0
        self.rejected_posts: set[int] = set()

    async def handle(self, request: web.Request) -> web.Response:
        is_broken = request.path in self.broken_paths
        page = web.Response(text="<html>drafts</html>", content_type="text/html")
        to_login = web.Response(status=302, headers={"Location": "/login?token=secret"})
        match request.path:
            case "/drafts":
                return to_login if is_broken else page
            case "/api":
                return page if is_broken else web.json_response([])
            case "/chat":
                text = "data: {}\n\n" if is_broken else "data: {}\n\ndata: [DONE]\n\n"
                return web.Response(text=text, content_type="text/event-stream")
            case "/orders":
                self.post_count += 1
                if is_broken or self.post_count in self.rejected_posts:
                    return to_login
                self.orders.append(await request.text())
                return web.Response(status=303, headers={"Location": f"/orders/{self.post_count}"})
        name = request.query["name"]
        return web.Response(text=name) if name in self.orders else web.Response(status=500)


@pytest.fixture
async def application(monkeypatch: pytest.MonkeyPatch) -> AsyncIterator[Application]:
    monkeypatch.setattr(recorder, "_REREAD_INTERVAL_SECONDS", 0.01)
    application = Application()
    app = web.Application()
    app.router.add_route("*", "/{path}", application.handle)
    runner = web.AppRunner(app, shutdown_timeout=0.1)
    await runner.setup()
    await web.TCPSite(runner, "127.0.0.1", 0).start()
    application.url = "http://{}:{}".format(*runner.addresses[0])
    yield application
    await runner.cleanup()


async def first_check(probe: ResolvedProbe, baseline: ResponseBaseline | None) -> ProbeResult:
    """Return the first result of a new runner, such as that of a restarted process."""
    results: list[ProbeResult] = []
    runner = ProbeRunner(ProbePolicy(), results.append)
    runner.assign(ProbeAssignment({KEY: probe}, {} if baseline is None else {KEY: baseline}))
    await until(lambda: results, 60.0)
    runner.assign(ProbeAssignment({}))
    return results[0]


async def first_load_result(load: LoadParameters, baseline: ResponseBaseline | None) -> LoadResult:
    """Return the first result with a failure or a shape from a new runner, such as that of a restarted process."""
    tasks_before = asyncio.all_tasks()
    runner = LoadRunner(DirectAccess(ProbePolicy()))
    audits = {} if load.audit is None else {KEY: WriteAuditRequest(load, 1, False, 20.0)}
    baselines = {} if baseline is None else {KEY: baseline}
    runner.assign(LoadAssignment({KEY: ResolvedLoad("users", load)}, math.inf, audits, baselines))
    load_tasks = asyncio.all_tasks() - tasks_before
    results: list[LoadResult] = []

    def has_result() -> bool:
        results.extend(runner.collect_report().results)
        return bool(results[-1].last_failure or results[-1].response_shapes)

    await until(has_result, 60.0)
    runner.assign(LoadAssignment({}, math.inf))
    await until(lambda: not runner.collect_report().results, 60.0)
    await asyncio.wait(load_tasks, timeout=60.0)
    return results[-1]


def form_load(application: Application, **audit_options: Any) -> LoadParameters:
    audit = WriteAuditSpec(read=f"{application.url}/order?name={{record}}", settle_seconds=0, **audit_options)
    return LoadParameters(
        url=f"{application.url}/orders", method="POST", body="{record}", requests_per_second=50, audit=audit
    )


async def test_each_request_of_a_probe_has_its_own_baseline(application: Application) -> None:
    parameters = {"url": application.url, "sequence": [{"path": path} for path in SEQUENCE]}
    probe = ResolvedProbe("journey", "http", parameters, {}, timeout_seconds=60.0)
    baseline = (await first_check(probe, None)).response_shapes
    result = await first_check(probe, baseline)
    assert (result.failure, result.response_shapes) == (None, None)
    application.broken_paths = {"/api"}
    assert (await first_check(probe, baseline)).failure == API_IS_A_PAGE


@pytest.mark.parametrize(
    ("path", "failure"),
    [
        ("/drafts", UnexpectedStatus(302, ("2xx",), "/login", baseline=("200",))),
        ("/chat", IncompleteBody("missingEnd", "[DONE]")),
    ],
)
async def test_a_load_compares_with_the_baseline(application: Application, path: str, failure: ProbeFailure) -> None:
    load = LoadParameters(url=application.url + path, requests_per_second=50)
    baseline = (await first_load_result(load, None)).response_shapes
    application.broken_paths = {path}
    assert (await first_load_result(load, baseline)).last_failure == failure


async def test_each_request_of_a_load_has_its_own_baseline(application: Application) -> None:
    sequence = [SequenceRequest(path=path) for path in SEQUENCE]
    load = LoadParameters(url=application.url, sequence=sequence, requests_per_second=50)
    baseline: ResponseBaseline = ()
    while len(baseline) < len(SEQUENCE):  # A result may fall between the two requests.
        shapes = (await first_load_result(load, None)).response_shapes
        assert shapes is not None
        baseline = shapes
    application.broken_paths = {"/api"}
    assert (await first_load_result(load, baseline)).last_failure == API_IS_A_PAGE


async def test_a_load_accepts_what_it_expects(application: Application) -> None:
    application.broken_paths = {"/drafts"}
    load = LoadParameters(url=f"{application.url}/drafts", requests_per_second=50)
    assert (await first_load_result(load, None)).last_failure == UnexpectedStatus(302, ("2xx",), "/login")
    assert (await first_load_result(replace(load, expect=ResponseExpected(status=[302])), None)).last_failure is None


async def test_a_form_confirms_a_write_only_with_its_usual_redirect(application: Application) -> None:
    load = form_load(application)
    result = await first_load_result(load, None)
    assert result.last_failure is None
    application.broken_paths = {"/orders"}
    failure = (await first_load_result(load, result.response_shapes)).last_failure
    assert failure == RedirectChanged(302, "/login", ("/orders/{id}",))


async def test_writes_are_verified_although_a_missing_record_causes_an_error(application: Application) -> None:
    application.rejected_posts = {4}
    report = await write_and_verify(form_load(application))
    assert (report.confirmed, report.failed) == (9, 1)
    assert anomaly_ranges(report) == [(), (), (), ()]


async def test_an_error_proves_a_loss_only_if_the_user_says_so(application: Application) -> None:
    report = await write_and_verify(form_load(application), between=application.orders.pop, read_timeout_seconds=2.0)
    assert report.failure == ReadBackFailed(AmbiguousReadStatus(500))
    report = await write_and_verify(form_load(application, missing_status=[500]), between=application.orders.pop)
    assert anomaly_ranges(report) == [((10, 10),), (), (), ()]
