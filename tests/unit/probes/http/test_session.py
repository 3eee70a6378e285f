"""Tests of logins and sequences in probes, loads and write audits, against a real application."""

import asyncio
import contextlib
import socket
import time
from collections.abc import AsyncIterator
from pathlib import Path
from typing import Any

import pytest
from aiohttp import web

from raftchaos.common.schema.validator import parse_model_or_raise
from raftchaos.common.system.clock import SystemClock
from raftchaos.measurements.probe_failures import (
    CaptureFailed,
    LoginFailed,
    NothingToVerify,
    ProbeFailure,
    RedirectChanged,
    ResponseTimeout,
    SecretUnavailable,
    SenderLoggingIn,
    SequenceFailed,
    TextNotFound,
    UnexpectedStatus,
    is_rate_limited_login,
)
from raftchaos.probes.access.interface import ProbePolicy
from raftchaos.probes.catalog.http import HttpParameters
from raftchaos.probes.http import session as http_session
from raftchaos.probes.load.generator import LoadGenerator, RequestResult
from raftchaos.probes.load.runner import LoadRunner
from raftchaos.probes.probers.http import HttpProber
from raftchaos.probes.runtime.access import DirectAccess
from raftchaos.probes.runtime.ipc import LoadAssignment, ProbeResult
from raftchaos.probes.runtime.runner import create_prober, run_probe_once
from raftchaos.probes.runtime.supervisor import LoadProcess, ProbeProcess
from raftchaos.probes.spec.load_parameters import LoadParameters
from raftchaos.probes.spec.resolved import ResolvedLoad, ResolvedProbe
from tests.support.ledgers import anomaly_ranges, write_and_verify
from tests.support.services.login_application import FORM_LOGIN, TOKEN_LOGIN, LoginApplication, login_application
from tests.support.waiting import until

PURCHASE: list[dict[str, Any]] = [
    {"path": "/cart", "method": "POST", "capture": {"cart": {"jsonPath": "$.id"}}, "expect": {"status": 201}},
    {"path": "/checkout?cart=${cart}"},
]
BEARER = {"Authorization": "Bearer ${token}"}


@pytest.fixture
async def application(tmp_path: Path) -> AsyncIterator[LoginApplication]:
    async with login_application(tmp_path) as application:
        yield application


@pytest.fixture
def no_back_off(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(http_session, "_RETRY_DELAYS_SECONDS", (0.0,))


def resolved_probe(
    parameters: dict[str, Any], expect: dict[str, Any] | None = None, timeout: float = 30
) -> ResolvedProbe:
    validated = parse_model_or_raise(HttpParameters, parameters).to_document()
    return ResolvedProbe("user", "http", validated, expect or {}, timeout_seconds=timeout)


class User:
    """A probe whose checks a test runs one by one."""

    def __init__(
        self, secret_dir: Path, expect: dict[str, Any] | None = None, timeout: float = 30, **parameters: Any
    ) -> None:
        self.probe = resolved_probe(parameters, expect, timeout)
        prober = create_prober(self.probe, ProbePolicy(secret_dir=secret_dir))
        assert isinstance(prober, HttpProber)
        self.prober = prober

    async def result(self) -> ProbeResult:
        return await run_probe_once("key", self.probe, self.prober)

    async def check(self) -> ProbeFailure | None:
        return (await self.result()).failure

    async def statuses(self, count: int) -> list[int | None]:
        """Run some checks, and return None for each that passed and the status of each that did not."""
        statuses: list[int | None] = []
        for _ in range(count):
            failure = await self.check()
            assert failure is None or isinstance(failure, UnexpectedStatus), failure
            statuses.append(failure and failure.actual)
        return statuses

    async def finish_login(self) -> None:
        await until(lambda: self.prober._session._login_task is None, 30.0)


async def test_a_sequence_uses_the_login_and_its_own_cookies_and_values(
    application: LoginApplication, tmp_path: Path
) -> None:
    user = User(tmp_path, {"body": {"contains": "paid"}}, url=application.url, login=FORM_LOGIN, sequence=PURCHASE)
    assert await user.statuses(3) == [None] * 3
    assert application.login_attempts == 1
    assert application.carts == [""] * 3, "no check inherits the cart of an earlier one"


@pytest.mark.usefixtures("no_back_off")
@pytest.mark.parametrize(
    ("path", "parameters", "status"),
    [("/home", {"login": FORM_LOGIN}, 302), ("/api/me", {"login": TOKEN_LOGIN, "headers": BEARER}, 401)],
    ids=["cookie", "token"],
)
async def test_a_login_repairs_an_expired_session_but_hides_no_fault(
    application: LoginApplication, tmp_path: Path, path: str, parameters: dict[str, Any], status: int
) -> None:
    user = User(tmp_path, url=application.url + path, **parameters)
    assert await user.check() is None
    application.sessions.clear()
    assert await user.statuses(3) == [status, None, None]
    assert application.login_attempts == 2

    application.is_store_down = True
    assert await user.statuses(5) == [status] * 5
    await user.finish_login()
    application.is_store_down = False
    application.is_login_down = True
    assert await user.statuses(2) == [None, None], "the session from before the fault works again"
    await user.finish_login()


@pytest.mark.usefixtures("no_back_off")
async def test_a_session_that_is_lost_before_its_time_keeps_failing(
    application: LoginApplication, tmp_path: Path
) -> None:
    user = User(tmp_path, url=f"{application.url}/home", login=FORM_LOGIN, sessionSeconds=3600)
    assert await user.check() is None
    application.sessions.clear()
    assert await user.statuses(4) == [302] * 4
    assert application.login_attempts == 1


@pytest.mark.usefixtures("no_back_off")
async def test_a_session_with_a_known_lifetime_is_renewed_without_a_failure(
    application: LoginApplication, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    user = User(tmp_path, url=f"{application.url}/home", login=FORM_LOGIN, sessionSeconds=3600)
    assert await user.check() is None
    (first_session,) = application.sessions
    with monkeypatch.context() as patch:
        patch.setattr(http_session, "_RENEWAL_SHARE", 0.0)
        assert await user.check() is None
    await user.finish_login()
    application.sessions.remove(first_session)
    assert await user.check() is None


async def test_a_wrong_password_is_reported_and_not_tried_again_at_once(
    application: LoginApplication, tmp_path: Path
) -> None:
    application.password = "other"
    user = User(tmp_path, url=f"{application.url}/home", login=FORM_LOGIN)
    for _ in range(5):
        result = await user.result()
        assert result.failure == LoginFailed("POST /login", UnexpectedStatus(403, ("2xx", "3xx")))
        assert result.outcome == "unknown", "a node that takes over during a fault must not blame the service"
    assert application.login_attempts == 1


@pytest.mark.usefixtures("no_back_off")
@pytest.mark.parametrize(
    ("refusal", "headers", "delay_seconds"),
    [
        (web.HTTPTooManyRequests, {}, 0),
        (web.HTTPTooManyRequests, {"Retry-After": "Fri, 31 Dec 1999 23:59:59 GMT"}, 0),
        (web.HTTPServiceUnavailable, {"Retry-After": "1"}, 1),
    ],
)
async def test_a_rate_limited_login_is_repeated_when_the_service_allows_it(
    application: LoginApplication,
    tmp_path: Path,
    refusal: type[web.HTTPError],
    headers: dict[str, str],
    delay_seconds: int,
) -> None:
    application.login_refusal = refusal(headers=headers)
    user = User(tmp_path, url=f"{application.url}/home", login=FORM_LOGIN)
    started_at = time.monotonic()
    assert is_rate_limited_login(await user.check())
    assert started_at + delay_seconds <= user.prober._session._next_login_at <= time.monotonic() + delay_seconds
    await until(lambda: time.monotonic() >= user.prober._session._next_login_at, 30.0)
    assert await user.check() is None


async def test_the_login_is_not_part_of_the_latency(application: LoginApplication, tmp_path: Path) -> None:
    application.login_seconds = 1.5
    result = await User(tmp_path, timeout=1.4, url=f"{application.url}/home", login=FORM_LOGIN).result()
    assert result.failure is None
    assert result.took_ms < 1500


async def test_a_failure_names_its_request(application: LoginApplication, tmp_path: Path) -> None:
    async def failure_of(*sequence: dict[str, Any], timeout: float = 30) -> ProbeFailure | None:
        return await User(tmp_path, None, timeout, url=application.url, login=FORM_LOGIN, sequence=[*sequence]).check()

    assert await failure_of(PURCHASE[0], {"path": "/checkout?key=secret"}) == SequenceFailed(
        2, "GET /checkout", UnexpectedStatus(400, ("2xx",))
    )
    assert await failure_of({"path": "/home", "capture": {"id": {"header": "X-Id"}}}, *PURCHASE) == SequenceFailed(
        1, "GET /home", CaptureFailed("id", 200)
    )
    assert await failure_of({"path": "/hang"}, *PURCHASE, timeout=0.2) == SequenceFailed(
        1, "GET /hang", ResponseTimeout(0.2)
    )


async def test_each_request_has_its_own_baseline(application: LoginApplication, tmp_path: Path) -> None:
    sequence = [{"path": "/notes", "method": "POST", "form": {"text": "a"}}, {"path": "/login"}]
    user = User(tmp_path, url=application.url, login=FORM_LOGIN, sequence=sequence)
    await user.prober.prepare(30)
    assert await user.prober.check() is None
    user.prober.response_checker.baseline = user.prober.response_checker.take_new_shapes()
    assert await user.check() is None
    application.is_store_down = True
    assert await user.check() == SequenceFailed(1, "POST /notes", RedirectChanged(302, "/login", ("/notes",)))


@pytest.mark.parametrize("parameters", [{"login": FORM_LOGIN}, {"login": TOKEN_LOGIN, "headers": BEARER}])
async def test_a_failure_quotes_no_part_of_a_cookie_or_captured_value(
    application: LoginApplication, tmp_path: Path, parameters: dict[str, Any]
) -> None:
    user = User(tmp_path, {"body": {"contains": "paid"}}, url=f"{application.url}/home", **parameters)
    assert await user.check() == TextNotFound("your session is ***", "paid")


async def test_a_failure_quotes_no_cookie_of_a_secret_header(application: LoginApplication, tmp_path: Path) -> None:
    application.sessions.add("0123456789")
    (tmp_path / application.url.removeprefix("http://") / "cookie").write_text("theme=dark; session=0123456789; a=b")
    headers = {"Cookie": {"valueFrom": "cookie"}}
    user = User(tmp_path, {"body": {"contains": "paid"}}, url=f"{application.url}/home", headers=headers)
    assert await user.check() == TextNotFound("your session is ***", "paid")


async def test_plain_http_gets_only_the_secrets_of_its_own_port(application: LoginApplication, tmp_path: Path) -> None:
    (tmp_path / application.url.removeprefix("http://")).rename(tmp_path / "127.0.0.1")
    failure = await User(tmp_path, url=application.url, login=FORM_LOGIN).check()
    assert isinstance(failure, SecretUnavailable)
    assert failure.host == application.url.removeprefix("http://")


def load_parameters(**parameters: Any) -> LoadParameters:
    return parse_model_or_raise(LoadParameters, {"requestsPerSecond": 50, "timeoutSeconds": 30, **parameters})


async def test_the_iterations_of_a_load_share_one_login(application: LoginApplication, tmp_path: Path) -> None:
    application.login_seconds = 0.2
    load = load_parameters(url=application.url, login=FORM_LOGIN, sequence=PURCHASE)
    results: list[RequestResult] = []
    generator = LoadGenerator(load, results.append, access=DirectAccess(ProbePolicy(secret_dir=tmp_path), load))
    stop = asyncio.Event()
    running = asyncio.create_task(generator.run(stop))
    try:
        await until(lambda: len(results) > 20, 60.0)
        assert {result.failure for result in results} == {None}
        assert application.login_attempts == 1
        application.sessions.clear()
        await until(lambda: any(result.failure for result in results) and results[-1].failure is None, 60.0)
        assert application.login_attempts == 2
    finally:
        stop.set()
        await running


async def test_a_load_reports_why_its_login_failed(application: LoginApplication, tmp_path: Path) -> None:
    application.password = "other"
    load = load_parameters(url=f"{application.url}/home", login=FORM_LOGIN)
    runner = LoadRunner(DirectAccess(ProbePolicy(secret_dir=tmp_path), load))
    lease_end = SystemClock.boot() + 600
    runner.assign(LoadAssignment({"key": ResolvedLoad("users", load)}, lease_end))
    await until(lambda: isinstance(runner.collect_report().results[0].last_failure, LoginFailed), 60.0)
    runner.assign(LoadAssignment({}, lease_end))
    await until(lambda: not runner.collect_report().results, 60.0)
    assert application.login_attempts == 1


async def test_requests_that_fell_due_during_a_login_are_not_sent_in_a_burst(
    application: LoginApplication, tmp_path: Path
) -> None:
    application.login_seconds = 1.0
    load = load_parameters(url=f"{application.url}/home", login=FORM_LOGIN)
    results: list[RequestResult] = []
    generator = LoadGenerator(load, results.append, access=DirectAccess(ProbePolicy(secret_dir=tmp_path), load))
    stop = asyncio.Event()
    running = asyncio.create_task(generator.run(stop))
    try:
        await until(lambda: results, 60.0)
    finally:
        stop.set()
        await running
    assert generator.unsent_counts[SenderLoggingIn()] > 0


def ledger(application: LoginApplication) -> LoadParameters:
    return load_parameters(
        url=application.url,
        login=FORM_LOGIN,
        sequence=[{"path": "/home"}, {"path": "/notes", "method": "POST", "form": {"text": "{record}"}}],
        audit={"beforeRead": PURCHASE[:1], "read": application.url + "/notes?cart=${cart}", "settleSeconds": 0},
    )


async def test_a_ledger_writes_and_reads_with_one_login(application: LoginApplication, tmp_path: Path) -> None:
    status = await write_and_verify(
        ledger(application), 5, lambda: application.notes.append(application.notes[1]), tmp_path
    )
    assert anomaly_ranges(status) == [(), ((2, 2),), (), ()]
    assert application.login_attempts == 1


async def test_a_ledger_reports_why_its_login_failed(application: LoginApplication, tmp_path: Path) -> None:
    application.password = "other"
    status = await write_and_verify(ledger(application), 2, secret_dir=tmp_path)
    assert status.failure == NothingToVerify(LoginFailed("POST /login", UnexpectedStatus(403, ("2xx", "3xx"))))


async def test_the_sandboxed_processes_can_log_in(application: LoginApplication, tmp_path: Path) -> None:
    parameters = {"url": application.url, "login": FORM_LOGIN, "sequence": PURCHASE}
    policy = ProbePolicy(secret_dir=tmp_path)
    results: list[ProbeResult] = []
    probes = ProbeProcess(SystemClock(), policy, results.append)
    loads = LoadProcess(SystemClock(), policy, lambda *_: None)
    tasks = [asyncio.create_task(process.run()) for process in (probes, loads)]
    try:
        probes.set_probes({"probe": resolved_probe(parameters)})
        loads.on_renewed(SystemClock.boot() + 600, 1)
        loads.set_loads(
            {
                "load": ResolvedLoad(
                    "notes",
                    load_parameters(
                        url=f"{application.url}/notes", method="POST", form={"text": "a"}, login=FORM_LOGIN
                    ),
                )
            }
        )
        await until(lambda: results and application.notes, 60.0)
        assert results[0].failure is None
    finally:
        for task in tasks:
            task.cancel()
            with contextlib.suppress(asyncio.CancelledError):
                await task


async def test_a_probe_that_allows_errors_fails_only_if_it_is_slow(
    application: LoginApplication, tmp_path: Path
) -> None:
    for url in (f"{application.url}/api/me", "http://127.0.0.1:1/"):
        assert await User(tmp_path, url=url).check() is not None
        assert await User(tmp_path, {"allowErrors": True}, url=url).check() is None
    with socket.create_server(("127.0.0.1", 0)) as silent_server:
        url = f"http://127.0.0.1:{silent_server.getsockname()[1]}/"
        assert await User(tmp_path, {"allowErrors": True}, timeout=0.05, url=url).check() is not None
