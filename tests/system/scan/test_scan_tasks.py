"""Tests of scans on a real peer, through the client's `ScanSession`."""

from __future__ import annotations

import asyncio
import contextlib
from collections.abc import AsyncIterator, Iterator
from pathlib import Path

import psutil
import pytest

from raftchaos.cli.views.task import task_parts
from raftchaos.cluster.client import Client, Credentials
from raftchaos.cluster.client.scans import ScanSession
from raftchaos.common.errors import Forbidden, Halted, Refused, ScanEndCause, ScanEnded, Unauthenticated, UsageError
from raftchaos.common.identity.roles import Role
from raftchaos.experiments.report import FORMATS, render_reports
from raftchaos.experiments.results.scan_report import CaseStatus
from raftchaos.experiments.state.statuses import TaskStatus, Verdict
from raftchaos.peer.local_peer import PeerProcess
from raftchaos.proxy.results.effects import AFFECTED_COUNTER, TRIAL_FAULTS_COUNTER
from raftchaos.proxy.spec.trials import TrialFault
from raftchaos.scan.model.cases import Case
from raftchaos.scan.results.scan_result import ScanResult
from raftchaos.scan.wording.accepted import with_findings
from raftchaos.scan.wording.summary import build_scan_report
from tests.support.report.scan_results import RESULT, TIMEOUT
from tests.support.services.ok_service import get_status, ok_service

pytestmark = [pytest.mark.gate, pytest.mark.usefixtures("closing_connections")]

UNAVAILABLE = TrialFault("down", "web", "http_error", {"statusCode": 503})
HANG = TrialFault("hang", "web", "blackhole", {"call": {"name": "GET /cart"}})
CLEAN = build_scan_report(ScanResult(cases=RESULT.passed))
FAILED_CASE = Case("timeout", TIMEOUT.site, CaseStatus.FINDING, fingerprints=(TIMEOUT.fingerprint,))
FAILED = build_scan_report(ScanResult(findings=(TIMEOUT,), cases=(FAILED_CASE,)))


@contextlib.contextmanager
def running_peer(folder: Path) -> Iterator[PeerProcess]:
    process = PeerProcess("n1", folder)
    with asyncio.Runner(loop_factory=asyncio.new_event_loop) as runner:
        runner.run(process.start())
        try:
            runner.run(process.wait_ready())
            yield process
        finally:
            runner.run(process.stop())


@pytest.fixture(scope="module")
def peer(tmp_path_factory: pytest.TempPathFactory) -> Iterator[PeerProcess]:
    with running_peer(tmp_path_factory.mktemp("peer")) as process:
        yield process


@pytest.fixture
async def client(peer: PeerProcess) -> AsyncIterator[Client]:
    async with Client([peer.listen]) as client:
        yield client


@pytest.fixture
async def web(client: Client) -> AsyncIterator[str]:
    """The address of the proxy "web", in front of a service that answers every request."""
    async with ok_service() as upstream:
        yield (await client.add_proxy("web", "127.0.0.1:0", upstream)).listen
        for task in (await client.tasks()).tasks:
            await client.wait(task.id, timeout=30)
        await client.remove_proxy("web")


async def held_request(session: ScanSession, address: str) -> asyncio.Task[int]:
    """Send a request, and return once `HANG` has affected it."""
    await session.exchange([HANG])
    request = asyncio.create_task(get_status(address))
    async with asyncio.timeout(30):
        while not (await session.exchange([HANG])).affected["hang"]:
            continue
    return request


async def end_cause(session: ScanSession) -> ScanEndCause:
    with pytest.raises(ScanEnded) as raised:
        await session.exchange([UNAVAILABLE])
    return raised.value.cause


async def test_a_scan_injects_records_and_stores_its_result(client: Client, web: str) -> None:
    async with await client.start_scan(["web"], "shop") as session:
        await session.exchange([UNAVAILABLE])
        assert await get_status(web) == 503
        trace = await session.exchange([UNAVAILABLE])
        assert [call.name for call in trace.calls] == ["connect", "GET /cart"]
        assert trace.affected == {"down": 1}
        task = await session.finish(FAILED)
    assert (task.status, task.verdict, session.end_error) == (TaskStatus.COMPLETED, Verdict.FAILED, None)
    assert await get_status(web) == 200
    assert (await client.task(task.id)).scan == FAILED
    assert (await client.report(task.id, anomalies=False)).task.scan == FAILED
    with pytest.raises(Refused):
        await client.rerun(task.id)


async def test_the_report_of_a_scan_shows_its_findings(client: Client, web: str) -> None:
    async with await client.start_scan(["web"]) as session:
        task = await session.finish(FAILED)
    report = await client.report(task.id, anomalies=False)
    assert report.scan == FAILED
    (finding,) = report.scan.findings
    for form in FORMATS:
        assert finding.text in render_reports(report, form=form)
    assert any(finding.title in str(part) for part in task_parts(task, report))


async def test_a_temporary_proxy_joins_the_scan_of_its_owner(client: Client) -> None:
    async with (
        ok_service() as upstream,
        client.temporary_proxies() as proxies,
        await client.start_scan(owner=proxies.owner) as session,
    ):
        proxy = await proxies.open("late", upstream)
        assert await get_status(proxy.listen) == 200
        trace = await session.exchange([TrialFault("down", proxy.name, "http_error", {"statusCode": 503})])
        assert [call.name for call in trace.calls] == ["connect", "GET /cart"]
        assert await get_status(proxy.listen) == 503
        result = ScanResult(findings=(TIMEOUT,), cases=(FAILED_CASE,))
        task = await session.finish(build_scan_report(result, accepted=with_findings([], [TIMEOUT])))
    assert task.verdict is Verdict.PASSED


async def test_a_cancelled_exchange_loses_no_calls(client: Client, web: str) -> None:
    async with await client.start_scan(["web"]) as session:
        await get_status(web)
        exchange = asyncio.create_task(session.exchange([]))
        await asyncio.sleep(0)  # This lets the exchange send its request.
        exchange.cancel()
        await asyncio.wait([exchange])
        assert [call.name for call in (await session.exchange([])).calls] == ["connect", "GET /cart"]
    assert (await client.wait(session.task_id, timeout=30)).status is TaskStatus.CANCELLED


async def test_invalid_trial_faults_are_refused_and_the_scan_continues(client: Client, web: str) -> None:
    invalid_faults = [
        TrialFault("x", "web", "scan"),
        TrialFault("x", "web", "process_kill"),
        TrialFault("x", "web", "latency", {"latencyMs": -1}),
        TrialFault("x", "web", "latency", {"latencyMs": 1, "order": 1}),
        TrialFault("x", "web", "latency", {"latencyMs": 1, "proxy": "other"}),
        TrialFault("x", "web", "latency", {"latencyMs": 1, "match": None}),
        TrialFault("x", "other", "reset_peer"),
        UNAVAILABLE,
    ]
    async with await client.start_scan(["web"]) as session:
        for fault in invalid_faults:
            with pytest.raises(UsageError):
                await session.exchange([UNAVAILABLE, fault])
        assert await get_status(web) == 200
        assert (await session.finish(CLEAN)).verdict is Verdict.PASSED


async def test_only_the_submitter_continues_a_scan(peer: PeerProcess, client: Client, web: str) -> None:
    token = await client.create_token("bob", Role.OPERATOR)
    async with (
        await client.start_scan(["web"]) as session,
        Client([peer.listen], credentials=Credentials.of(token.token)) as other_client,
    ):
        intruder = ScanSession(other_client._transport, session.task_id)
        with pytest.raises(ScanEnded) as raised:
            await intruder.exchange([UNAVAILABLE])
        assert isinstance(raised.value.__cause__, Forbidden)
        assert await get_status(web) == 200
        with pytest.raises(Refused):
            await other_client.start_scan(["web"])
        assert (await session.finish(CLEAN)).verdict is Verdict.PASSED


async def test_a_revoked_token_is_refused_on_its_open_connection(peer: PeerProcess, client: Client, web: str) -> None:
    token = await client.create_token("eve", Role.OPERATOR)
    async with (
        Client([peer.listen], credentials=Credentials.of(token.token)) as other_client,
        await other_client.start_scan(["web"]) as session,
    ):
        await session.exchange([])
        await client.revoke_token(token.id)
        with pytest.raises(ScanEnded) as raised:
            await session.exchange([UNAVAILABLE])
        assert isinstance(raised.value.__cause__, Unauthenticated)
        assert await get_status(web) == 200
        await client.cancel(session.task_id)


async def test_a_halt_releases_held_calls_and_the_client_learns_why(client: Client, web: str) -> None:
    async with await client.start_scan(["web"]) as session:
        request = await held_request(session, web)
        await client.halt("enough")
        try:
            assert await request == 200
            assert await end_cause(session) is ScanEndCause.HALTED
            await client.wait(session.task_id, timeout=30)
            with pytest.raises(Halted):
                await client.start_scan(["web"])
        finally:
            await client.resume()
        task = await session.finish(CLEAN)
    assert (task.status, task.verdict, task.scan) == (TaskStatus.HALTED, Verdict.INCONCLUSIVE, None)


async def test_the_client_learns_of_a_cancellation(client: Client, web: str) -> None:
    async with await client.start_scan(["web"]) as session:
        await client.cancel(session.task_id)
        assert await end_cause(session) is ScanEndCause.CANCELLED


async def test_a_scan_ends_at_its_deadline(client: Client, web: str) -> None:
    async with await client.start_scan(["web"], deadline_seconds=3.0) as session:
        await session.exchange([UNAVAILABLE])
        await client.wait(session.task_id, timeout=30)
        assert await end_cause(session) is ScanEndCause.DEADLINE
    assert await get_status(web) == 200


async def test_a_scan_without_a_client_ends_while_an_idle_session_renews_its_own(client: Client, web: str) -> None:
    async with await client.start_scan(owner="idle") as idle_session:
        abandoned = await client.start_scan(["web"])  # It is never entered, so nothing renews it.
        request = await held_request(abandoned, web)
        assert await request == 200
        task = await client.wait(abandoned.task_id, timeout=30)
        assert (task.verdict, task.reasons[0].code) == (Verdict.INCONCLUSIVE, "scanClientLost")
        assert await end_cause(abandoned) is ScanEndCause.CLIENT_LOST
        assert (await idle_session.finish(CLEAN)).verdict is Verdict.PASSED


class TestWithOwnPeer:
    """A peer that has lost its proxy process is degraded a moment later, and would refuse the scan of the next test."""

    @pytest.fixture
    def peer(self, tmp_path: Path) -> Iterator[PeerProcess]:
        with running_peer(tmp_path) as process:
            yield process

    async def test_a_restart_of_the_proxy_process_makes_the_scan_inconclusive(
        self, peer: PeerProcess, client: Client, web: str
    ) -> None:
        async with await client.start_scan(["web"]) as session:
            (proxy_process,) = (
                child for child in psutil.Process(peer.pid).children() if "raftchaos.proxy" in child.cmdline()
            )
            proxy_process.kill()
            await session.finish(CLEAN)
        assert session.end_error is not None
        assert session.end_error.cause is ScanEndCause.TRACE_LOST
        assert (await client.wait(session.task_id, timeout=30)).verdict is Verdict.INCONCLUSIVE


@pytest.mark.parametrize("faults", [[], [HANG]])
async def test_a_cancelled_scan_reports_how_many_faults_it_injected(
    client: Client, web: str, faults: list[TrialFault]
) -> None:
    async with await client.start_scan(["web"], owner="command") as session:
        assert await get_status(web) == 200
        await session.exchange(faults)
    (step,) = (await client.wait(session.task_id, timeout=30)).steps
    assert {effect[AFFECTED_COUNTER] for effect in step.effects} == {0}
    assert sum(effect.get(TRIAL_FAULTS_COUNTER, 0) for effect in step.effects) == len(faults)
