"""Tests of the probe process's supervision: it starts with the first probe, is replaced, and ends when idle."""

import asyncio
import contextlib
import os
import signal
from collections.abc import AsyncIterator
from pathlib import Path

import psutil
import pytest
from aiohttp import web
from aiohttp.test_utils import RawTestServer

from raftchaos.common import limits
from raftchaos.common.system.clock import SystemClock
from raftchaos.measurements.probe_failures import FileUnreadable, HelperFailed, SecretUnavailable
from raftchaos.probes.access.interface import ProbePolicy
from raftchaos.probes.runtime.ipc import ProbeResult
from raftchaos.probes.runtime.supervisor import ProbeProcess
from raftchaos.probes.spec.resolved import ResolvedProbe
from tests.support.network_guard import LINK_LOCAL_ADDRESS
from tests.support.services.https_services import https_server
from tests.support.waiting import until

ROOT = ResolvedProbe("root", "file", {"path": "/"}, {}, interval_seconds=0.1)


class RecordingProbeProcess(ProbeProcess):
    """A probe process that records its results."""

    def __init__(self, folder: Path) -> None:
        self.results: list[ProbeResult] = []
        super().__init__(SystemClock(), ProbePolicy(plugin_dir=folder, secret_dir=folder), self.results.append)


@pytest.fixture
async def prober(tmp_path: Path) -> AsyncIterator[RecordingProbeProcess]:
    process = RecordingProbeProcess(tmp_path)
    running = asyncio.create_task(process.run())
    yield process
    running.cancel()
    with contextlib.suppress(asyncio.CancelledError):
        await running


async def test_the_process_is_replaced_when_it_dies_or_freezes(
    prober: RecordingProbeProcess, monkeypatch: pytest.MonkeyPatch
) -> None:
    """The replacement runs the same probes."""
    await asyncio.sleep(0)
    assert prober.pid is None
    prober.set_probes({"a": ROOT})
    await until(lambda: len(prober.results) > 2, 60.0)
    assert {(result.key, result.outcome, result.failure) for result in prober.results} == {("a", "ok", None)}
    for signal_number in (signal.SIGKILL, signal.SIGSTOP):
        pid = prober.pid
        assert pid is not None
        os.kill(pid, signal_number)
        with monkeypatch.context() as patch:
            patch.setattr(limits, "PROBES_SILENCE_TIMEOUT", 3)
            await until(lambda pid=pid: prober.pid != pid, 60.0)
        prober.results.clear()
        await until(lambda: prober.results, 60.0)
        with pytest.raises(ProcessLookupError):
            os.kill(pid, 0)
    assert prober.restarts == 2


async def test_the_process_ends_when_idle(prober: RecordingProbeProcess, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr("raftchaos.probes.runtime.supervisor.PROBES_IDLE_TIMEOUT", 1)
    prober.set_probes({"a": ROOT})
    await until(lambda: prober.results, 60.0)
    prober.set_probes({})
    await until(lambda: prober.pid is None, 60.0)
    assert prober.restarts == 0
    prober.results.clear()
    prober.set_probes({"b": ROOT})
    await until(lambda: prober.results, 60.0)
    assert {result.key for result in prober.results} == {"b"}


async def test_the_process_looks_up_secrets_in_the_configured_folder(prober: RecordingProbeProcess) -> None:
    parameters = {"url": "https://127.0.0.1:1/", "headers": {"Authorization": {"valueFrom": "token"}}}
    prober.set_probes({"a": ResolvedProbe("a", "http", parameters, {})})
    await until(lambda: prober.results, 60.0)
    assert prober.results[0].failure == SecretUnavailable(
        "127.0.0.1", "token", "unreadable", "No such file or directory"
    )


async def test_an_expensive_pattern_does_not_block_other_probes(prober: RecordingProbeProcess, public: Path) -> None:
    path = public / "text"
    path.write_text("ab" * 50_000)
    endless = ResolvedProbe("endless", "file", {"path": str(path)}, {"matches": "a[ab]{900}c"}, interval_seconds=0.1)
    # On an overloaded machine, even the CPU time that the pattern may use can outlast the default timeout.
    cheap = ResolvedProbe("root", "file", {"path": "/"}, {}, interval_seconds=0.1, timeout_seconds=10.0)
    prober.set_probes({"endless": endless, "a": cheap})
    await until(lambda: {result.key for result in prober.results} == {"endless", "a"}, 60.0)
    prober.results.clear()
    await until(lambda: sum(result.key == "a" for result in prober.results) > 4, 60.0)
    outcomes = {(result.key, result.outcome) for result in prober.results}
    assert outcomes == {("a", "ok"), ("endless", "unknown")}
    assert prober.restarts == 0


async def test_the_sandboxed_process_runs_every_type_of_probe(
    prober: RecordingProbeProcess, public: Path, tmp_path: Path
) -> None:
    """This includes the code that Python and its libraries load lazily."""

    async def shop(request: web.BaseRequest) -> web.Response:
        return web.json_response({"status": "up", "data": {}}, headers={"X-By": request.headers.get("X-By", "")})

    (tmp_path / "check").write_text("#!/bin/sh\necho $RAFTCHAOS_ID $(id -u)\n")
    (tmp_path / "check").chmod(0o700)
    (tmp_path / "localhost").mkdir()
    (tmp_path / "localhost" / "name").write_text("of the peer")
    async with https_server(shop, public) as https_parameters, RawTestServer(shop, host="127.0.0.1") as plain:
        url = f"http://127.0.0.1:{plain.port}/"
        https = https_parameters["url"]
        up = {"body": {"jsonPath": "$.status", "equals": "up", "matches": "^.+$"}}
        cases = {
            "http": ("http", {"url": url.replace("127.0.0.1", "localhost")}, up, None),
            "https": ("http", https_parameters, up, None),
            "unverified": ("http", {"url": https, "verify": False}, {}, None),
            "untrusted": ("http", {"url": https}, {}, "tlsHandshakeFailed"),
            "no authority": ("http", {"url": https, "caFile": str(public / "none")}, {}, "certificatesUnreadable"),
            "secret": (
                "http",
                {**https_parameters, "headers": {"X-By": {"valueFrom": "name"}}},
                {"headers": {"X-By": ["***"]}},
                None,
            ),
            "tcp": ("tcp", {"address": f"127.0.0.1:{plain.port}"}, {}, None),
            # The C library rejects a name that begins with a hyphen without asking a name server.
            "no name": ("http", {"url": "http://-a.schön.invalid/"}, {}, "hostNotFound"),
            "link-local": ("tcp", {"address": LINK_LOCAL_ADDRESS}, {}, "addressForbidden"),
            "prometheus": ("prometheus", {"url": url, "query": "up"}, {"equals": 1}, "invalidMonitoringResponse"),
            "alert": ("alert", {"url": url, "names": ["down"]}, {}, "invalidMonitoringResponse"),
            "kubernetes": ("kubernetes", {}, {}, "helperFailed"),
            "command": ("command", {"command": ["check"]}, {"output": {"contains": f"command {os.getuid()}"}}, None),
            "process": ("process", {"commandLine": "*pytest*"}, {}, None),
            "file": ("file", {"path": "/etc/passwd"}, {"contains": "root"}, None),
            "other file": ("file", {"path": str(tmp_path / "check")}, {"contains": "id"}, "fileUnreadable"),
        }
        # Each probe runs only once: a connection that arrives while a server shuts down would never be closed.
        # Probes that are assigned together are staggered, so that the last one may be due again at once.
        timing = {"timeout_seconds": 50.0, "interval_seconds": 3600.0}
        for key, case in cases.items():
            prober.set_probes({key: ResolvedProbe(key, *case[:3], **timing)})
            await until(lambda key=key: key in {result.key for result in prober.results}, 60.0)
    assert [result.key for result in prober.results] == list(cases)
    for result in prober.results:
        code = None if result.failure is None else result.failure.code
        assert code == cases[result.key][3], result
        if isinstance(result.failure, HelperFailed):
            assert "this is not a Kubernetes pod" in result.failure.error
        if isinstance(result.failure, FileUnreadable):
            assert "world-readable" in result.failure.error


async def respond_ok(_: web.BaseRequest) -> web.Response:
    return web.Response()


@pytest.mark.parametrize("helper_index", [0, 1])
async def test_the_death_of_a_helper_is_not_blamed_on_the_service(
    prober: RecordingProbeProcess, helper_index: int
) -> None:
    """The probe process and all its helpers are replaced."""
    async with RawTestServer(respond_ok, host="127.0.0.1") as shop:
        up = ResolvedProbe("up", "http", {"url": f"http://127.0.0.1:{shop.port}/"}, {}, interval_seconds=0.1)
        prober.set_probes({"up": up})
        await until(lambda: prober.results, 60.0)
        first = prober.pid
        psutil.Process(first).children()[helper_index].kill()
        await until(lambda: prober.pid not in (first, None), 60.0)
        result_count = len(prober.results)
        await until(lambda: len(prober.results) > result_count and prober.results[-1].outcome == "ok", 60.0)
    assert "bad" not in {result.outcome for result in prober.results}
