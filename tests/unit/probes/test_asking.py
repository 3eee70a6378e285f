"""Probes asked for real, of servers within the test that behave badly: every reading ends in time, and says what it
proves."""

from __future__ import annotations

import asyncio
import contextlib
import errno
import os
import signal
import socket
import threading
import time
from collections.abc import AsyncIterator, Awaitable, Callable
from pathlib import Path
from pkgutil import iter_modules
from typing import Any

import psutil
import pytest
from aiohttp import web
from aiohttp.test_utils import RawTestServer

from raftchaos import limits
from raftchaos.model import probes
from raftchaos.model.state.probe_failures import (
    AddressForbidden,
    ClosedAfterAccept,
    ConnectionBroken,
    ConnectRefused,
    CountOutOfRange,
    FileMissing,
    FileModifiedInFuture,
    FileUnreadable,
    HeaderMismatch,
    HelperFailed,
    HostNotFound,
    JsonBodyTooLarge,
    LocalNetworkError,
    MeasurementTimeout,
    MonitoringResponseTooLarge,
    MonitoringUnreachable,
    PatternNotMatched,
    ProbeFailure,
    ResolverFailed,
    ResponseTimeout,
    SecretUnavailable,
    SlowResponse,
    StaleFile,
    TextNotFound,
    UnexpectedExitCode,
    UnexpectedFile,
    UnexpectedStatus,
    UnsupportedProbe,
)
from raftchaos.model.state.resolved import ResolvedProbe
from raftchaos.probes import local, privileged_ops, service_client
from raftchaos.probes.base import ProbePolicy
from raftchaos.probes.ipc import ProbeResult
from raftchaos.probes.runner import PROBERS, ProbeRunner, create_prober, run_probe_once
from raftchaos.probes.service_client import ServiceClient
from tests.support.services.https_services import https_server
from tests.support.waiting import until

Answering = Callable[[asyncio.StreamReader, asyncio.StreamWriter], Awaitable[None]]

NOTHING = ProbePolicy()


def probe(type_: str, parameters: dict[str, Any], expect: dict[str, Any] | None = None, **more: Any) -> ResolvedProbe:
    return ResolvedProbe(type_, type_, parameters, expect or {}, **{"timeout_seconds": 20.0, **more})


async def asked(probe: ResolvedProbe, allowed: ProbePolicy = NOTHING) -> ProbeFailure | None:
    result = await run_probe_once("key", probe, create_prober(probe, allowed))
    return result.failure


@contextlib.asynccontextmanager
async def server(answering: Answering) -> AsyncIterator[str]:
    """The address of a server that treats each request so."""

    served: list[asyncio.Task[Any] | None] = []

    async def serve(reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        served.append(asyncio.current_task())
        with contextlib.suppress(OSError, asyncio.IncompleteReadError):
            await reader.readuntil(b"\r\n\r\n")
            await answering(reader, writer)
        writer.close()
        with contextlib.suppress(OSError):
            await writer.wait_closed()

    listening = await asyncio.start_server(serve, "127.0.0.1", 0)
    async with listening:
        yield f"127.0.0.1:{listening.sockets[0].getsockname()[1]}"
        await asyncio.gather(*filter(None, served))


def saying(answer: bytes) -> Answering:
    async def answering(_: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        writer.write(answer)
        await writer.drain()

    return answering


async def silent(reader: asyncio.StreamReader, _: asyncio.StreamWriter) -> None:
    await reader.read()


@pytest.fixture
def closed() -> str:
    """An address that refuses connections."""
    with socket.create_server(("127.0.0.1", 0)) as listening:
        return f"127.0.0.1:{listening.getsockname()[1]}"


async def test_no_answer_is_the_service_s_fault_but_not_that_of_the_monitoring() -> None:
    async with server(silent) as address:
        url = {"url": f"http://{address}"}
        assert await asked(probe("http", url, timeout_seconds=0.3)) == ResponseTimeout(0.3)
        query = probe("prometheus", {**url, "query": "up"}, {"equals": 1}, timeout_seconds=0.3)
        assert await asked(query) == MeasurementTimeout(0.3, "monitoring")


async def test_a_proxy_that_accepts_for_a_service_that_is_down_is_no_service(monkeypatch: pytest.MonkeyPatch) -> None:
    """It closes what it has accepted; a service waits for a request, or speaks first."""
    monkeypatch.setattr(service_client, "_EARLY_CLOSE_SECONDS", 20.0)

    async def hang_up(_: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        writer.close()

    async def greet(_: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        writer.write(b"220 ready")
        writer.close()

    for answering, expected in ((hang_up, ClosedAfterAccept()), (greet, None)):
        async with await asyncio.start_server(answering, "127.0.0.1", 0) as listening:
            address = f"127.0.0.1:{listening.sockets[0].getsockname()[1]}"
            assert await asked(probe("tcp", {"address": address})) == expected


async def test_a_service_that_connects_in_time_is_not_late_because_it_is_watched() -> None:
    with socket.create_server(("127.0.0.1", 0), backlog=1000) as listening:
        address = {"address": f"127.0.0.1:{listening.getsockname()[1]}"}
        async with asyncio.timeout(60):  # a busy machine may need more time for some
            while await asked(probe("tcp", address, timeout_seconds=0.03)) is not None:
                pass


async def test_a_refused_connection(closed: str) -> None:
    url = {"url": f"http://{closed}"}
    assert await asked(probe("http", url)) == ConnectRefused()
    assert await asked(probe("tcp", {"address": closed})) == ConnectRefused()
    for one in (probe("prometheus", {**url, "query": "up"}), probe("alert", {**url, "names": ["a"]})):
        assert await asked(one) == MonitoringUnreachable(ConnectRefused())


async def test_a_body_without_end_is_read_to_its_first_mebibyte() -> None:
    sent = 0

    async def endless(_: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        nonlocal sent
        writer.write(b"HTTP/1.1 200 OK\r\nContent-Length: 1000000000\r\n\r\n")
        for _ in range(1000):
            writer.write(b"x" * 1_000_000)
            await writer.drain()
            sent += 1

    async with server(endless) as address:
        url = {"url": f"http://{address}"}
        assert await asked(probe("http", url)) is None
        assert await asked(probe("http", url, {"body": {"jsonPath": "$.a"}})) == JsonBodyTooLarge(
            limits.MAX_PROBE_BODY_BYTES
        )
        failure = await asked(probe("prometheus", {**url, "query": "up"}, {"equals": 1}))
        assert failure == MonitoringResponseTooLarge(limits.MAX_PROBE_BODY_BYTES)
    assert sent < 100


async def test_no_charset_makes_other_probes_wait() -> None:
    """Python would read this one for minutes."""
    body = b"-" + b"ab" * 500_000
    head = f"HTTP/1.1 200 OK\r\nContent-Type: text/plain; charset=punycode\r\nContent-Length: {len(body)}\r\n\r\n"
    async with server(saying(head.encode() + body)) as address, asyncio.timeout(60):
        wanted = probe("http", {"url": f"http://{address}"}, {"body": {"contains": "-abab"}})
        assert await asked(wanted) is None


@pytest.mark.parametrize("keep", [True, False])
async def test_a_connection_may_be_kept_for_the_next_question(keep: bool) -> None:
    seen = []

    async def answer(request: web.BaseRequest) -> web.Response:
        seen.append(request.transport.get_extra_info("peername"))  # type: ignore[union-attr]
        return web.Response()

    async with RawTestServer(answer, host="127.0.0.1") as service:
        one = probe("http", {"url": f"http://127.0.0.1:{service.port}/", "keepAlive": keep})
        question = create_prober(one, NOTHING)
        assert [(await run_probe_once("key", one, question)).outcome for _ in range(3)] == ["ok"] * 3
        await question.close()
    assert len(set(seen)) == (1 if keep else 3)


async def test_an_answer_that_breaks_off_is_bad() -> None:
    async with server(saying(b"HTTP/1.1 200 OK\r\nContent-Length: 10\r\n\r\nhalf")) as address:
        failure = await asked(probe("http", {"url": f"http://{address}"}))
    assert failure == ConnectionBroken("ClientPayloadError")


async def test_a_redirect_is_not_followed() -> None:
    asked_for = 0

    async def loop(_: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        nonlocal asked_for
        asked_for += 1
        writer.write(b"HTTP/1.1 302 Found\r\nLocation: /\r\nContent-Length: 0\r\n\r\n")
        await writer.drain()

    async with server(loop) as address:
        url = {"url": f"http://{address}"}
        assert await asked(probe("http", url)) == UnexpectedStatus(302, ("2xx",), redirect="/")
        assert await asked(probe("http", url, {"status": [200]})) == UnexpectedStatus(302, ("200",), redirect="/")
    assert asked_for == 2


async def test_a_late_answer_is_bad_with_its_time() -> None:
    async def slow(_: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        await asyncio.sleep(0.05)
        writer.write(b"HTTP/1.1 200 OK\r\nContent-Length: 0\r\n\r\n")
        await writer.drain()

    async with server(slow) as address:
        failure = await asked(probe("http", {"url": f"http://{address}"}, {"belowMs": 20}))
    assert isinstance(failure, SlowResponse)
    assert failure.elapsed_ms >= failure.limit_ms == 20


async def test_link_local_addresses_are_asked_only_if_the_operator_allows(monkeypatch: pytest.MonkeyPatch) -> None:
    """Whatever name leads there."""
    found = [(socket.AF_INET, socket.SOCK_STREAM, 6, "", ("169.254.169.254", 80))]
    monkeypatch.setattr(socket, "getaddrinfo", lambda *_, **__: found)
    for host in ("169.254.169.254", "innocent.example"):
        for one in (probe("http", {"url": f"http://{host}"}), probe("tcp", {"address": f"{host}:80"})):
            failure = await asked(one)
            assert isinstance(failure, AddressForbidden)
            assert "probe-link-local" in failure.reason
    allowed = ProbePolicy(allow_link_local=True)
    assert not isinstance(
        await asked(probe("tcp", {"address": "a:80"}, timeout_seconds=0.1), allowed), AddressForbidden
    )


@pytest.mark.parametrize(
    ("number", "failure"),
    [
        (socket.EAI_NONAME, HostNotFound()),
        (socket.EAI_AGAIN, ResolverFailed("no")),
        (socket.EAI_FAIL, ResolverFailed("no")),
    ],
)
async def test_names(number: int, failure: ProbeFailure, monkeypatch: pytest.MonkeyPatch) -> None:
    """A name server that says that there is no such name has answered."""

    def look(*_: object, **__: object) -> None:
        raise socket.gaierror(number, "no")

    monkeypatch.setattr(socket, "getaddrinfo", look)
    for one in (probe("http", {"url": "http://shop.example"}), probe("tcp", {"address": "shop.example:80"})):
        assert await asked(one) == failure


async def test_a_lookup_that_hangs_proves_nothing(monkeypatch: pytest.MonkeyPatch) -> None:
    ends = threading.Event()
    monkeypatch.setattr(socket, "getaddrinfo", lambda *_, **__: ends.wait(30) and [])
    one = probe("http", {"url": "http://shop.example"}, timeout_seconds=0.1)
    question = create_prober(one, ProbePolicy())
    first = await run_probe_once("", one, question)
    second = await run_probe_once("", one, question)
    ends.set()
    assert (first.outcome, first.failure) == ("unknown", MeasurementTimeout(0.1, "dns"))
    assert isinstance(second.failure, LocalNetworkError)
    assert "started by an earlier attempt" in second.failure.error


async def test_a_lack_of_files_is_not_the_service_s_fault(monkeypatch: pytest.MonkeyPatch, closed: str) -> None:
    def full(*_: object) -> None:
        raise OSError(errno.EMFILE, "Too many open files")

    monkeypatch.setattr(ServiceClient, "_create_socket", full)
    for one in (probe("http", {"url": f"http://{closed}"}), probe("tcp", {"address": closed})):
        assert await asked(one) == LocalNetworkError("Too many open files")


async def test_commands_are_those_of_the_operator(tmp_path: Path) -> None:
    before = pipes()
    script = tmp_path / "check"
    script.write_text(
        '#!/bin/sh\necho "orders: $1"\nsleep "$2" & [ "$2" = 0 ] || { echo $! > $0.pid; wait; }\nexit 3\n'
    )
    script.chmod(0o755)
    allowed = ProbePolicy(tmp_path)
    command = {"command": ["check", "7", "0"]}
    assert await asked(probe("command", command, {"exitCode": 3, "output": {"contains": "7"}}), allowed) is None
    assert await asked(probe("command", command), allowed) == UnexpectedExitCode(3, 0, "orders: 7")
    assert isinstance(await asked(probe("command", {"command": ["other"]}), allowed), HelperFailed)
    failure = await asked(probe("command", command))
    assert isinstance(failure, HelperFailed)
    assert failure.error.startswith("this peer cannot run an experiment's commands")
    late = probe("command", {"command": ["check", "7", "1000"]}, timeout_seconds=2.0)
    assert await asked(late, allowed) == ResponseTimeout(2)
    pid = int((tmp_path / "check.pid").read_text())
    await until(lambda: not psutil.pid_exists(pid) or psutil.Process(pid).status() == psutil.STATUS_ZOMBIE)
    await until(lambda: pipes() <= before)  # of commands that have ended


def pipes() -> int:
    """How many pipes this process has open."""
    found = 0
    for name in os.listdir("/proc/self/fd"):
        with contextlib.suppress(OSError):
            found += os.readlink(f"/proc/self/fd/{name}").startswith("pipe:")
    return found


async def test_files(public: Path) -> None:
    path = public / "state"
    parameters = {"path": str(path)}
    assert await asked(probe("file", parameters)) == FileMissing(str(path))
    assert await asked(probe("file", parameters, {"exists": False})) is None
    path.write_text("ready")
    assert await asked(probe("file", parameters, {"contains": "ready", "changedWithinSeconds": 100})) is None
    assert await asked(probe("file", parameters, {"exists": False})) == UnexpectedFile(str(path))
    assert await asked(probe("file", parameters, {"matches": "^no"})) == PatternNotMatched("ready", "^no")
    os.utime(path, (0, time.time() - 50))
    failure = await asked(probe("file", parameters, {"changedWithinSeconds": 10}))
    assert isinstance(failure, StaleFile)
    assert failure.age_seconds > failure.limit_seconds == 10
    os.utime(path, (0, time.time() + 3600))
    failure = await asked(probe("file", parameters, {"changedWithinSeconds": 10}))
    assert isinstance(failure, FileModifiedInFuture)
    for place in (path, public):  # a secret of the peer's user
        mode = place.stat().st_mode
        place.chmod(0o750)
        failure = await asked(probe("file", parameters, {"contains": "ready"}))
        assert isinstance(failure, FileUnreadable)
        assert "world-readable" in failure.error
        place.chmod(mode)
    path.unlink()
    os.mkfifo(path)
    assert isinstance(await asked(probe("file", parameters, {"contains": "a"})), FileUnreadable)


async def test_a_look_that_does_not_end_proves_nothing(monkeypatch: pytest.MonkeyPatch, public: Path) -> None:
    go = threading.Event()
    blocking = (
        (privileged_ops, "count_processes"),
        (local, "read_public_file"),
        (privileged_ops, "list_pods"),
        (privileged_ops, "read_secret_headers"),
    )
    for where, name in blocking:
        monkeypatch.setattr(where, name, lambda *_: go.wait())
    monkeypatch.setenv("KUBERNETES_SERVICE_HOST", "::1")
    found = [
        await asked(probe(kind, parameters, timeout_seconds=0.1))
        for kind, parameters in (
            ("process", {"name": "nginx"}),
            ("file", {"path": str(public)}),
            ("kubernetes", {"selector": {"app": "web"}}),
            ("http", {"url": "https://127.0.0.1:1", "headers": {"Authorization": {"valueFrom": "token"}}}),
        )
    ]
    go.set()
    assert found == [MeasurementTimeout(0.1, operation) for operation in ("processes", "file", "kubernetes", "secret")]


async def test_processes() -> None:
    here = {"commandLine": "*pytest*"}
    assert await asked(probe("process", here)) is None
    assert await asked(probe("process", {"name": "no-such-program"})) == CountOutOfRange("processes", 0, minimum=1)
    failure = await asked(probe("process", here, {"atLeast": 0, "atMost": 0}))
    assert isinstance(failure, CountOutOfRange)
    assert failure.actual > failure.maximum == failure.minimum == 0


async def test_a_frozen_process_does_not_run() -> None:
    frozen = await asyncio.create_subprocess_exec("sleep", "3210")
    try:
        asked_for = probe("process", {"commandLine": "sleep 3210"})
        assert await asked(asked_for) is None
        frozen.send_signal(signal.SIGSTOP)
        await until(lambda: psutil.Process(frozen.pid).status() == psutil.STATUS_STOPPED)
        assert await asked(asked_for) == CountOutOfRange("processes", 0, minimum=1)
    finally:
        frozen.kill()
        await frozen.wait()


async def test_probes_of_a_newer_release_are_unknown() -> None:
    for one in (probe("dream", {}), probe("file", {}), probe("http", {"url": "http://a"}, {"status": "fine"})):
        assert await asked(one) == UnsupportedProbe()


async def test_each_probe_is_asked_at_once_and_never_twice_at_a_time(tmp_path: Path) -> None:
    """One that is asked on keeps its rhythm; one that is gone is asked no more."""
    open_now = most = 0
    told: list[ProbeResult] = []

    async def slow(_: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        nonlocal open_now, most
        open_now += 1
        most = max(most, open_now)
        await asyncio.sleep(0.02)
        open_now -= 1
        writer.write(b"HTTP/1.1 200 OK\r\nContent-Length: 0\r\n\r\n")
        await writer.drain()

    def count(key: str) -> int:
        return sum(result.key == key for result in told)

    async with server(slow) as address:
        asker = ProbeRunner(ProbePolicy(), told.append)
        quick = probe("http", {"url": f"http://{address}"}, interval_seconds=0.001)
        rare = probe("file", {"path": str(tmp_path)}, interval_seconds=3600)
        asker.set_probes({"quick": quick, "rare": rare})
        await until(lambda: count("quick") > 3)
        asker.set_probes({"rare": rare, "new": rare})
        await until(lambda: count("new"))
        told.clear()
        await asyncio.sleep(0.1)
        asker.set_probes({})
    assert most == 1
    assert not told


async def test_a_command_can_tell_whether_it_is_called_again(tmp_path: Path) -> None:
    (tmp_path / "mark").write_text("#!/bin/sh\necho $RAFTCHAOS_ID\n")
    (tmp_path / "mark").chmod(0o700)
    hook = probe("command", {"command": ["mark"]}, {"output": {"contains": "task/start/0"}})
    result = await run_probe_once("task/start/0", hook, create_prober(hook, ProbePolicy(plugin_dir=tmp_path)))
    assert result.outcome == "ok", result


async def test_a_number_is_known_also_if_it_is_not_as_expected(tmp_path: Path) -> None:
    async def queue(_: web.BaseRequest) -> web.Response:
        return web.Response(status=503, text='{"queue": 7}')

    (tmp_path / "count").write_text("#!/bin/sh\necho 7\nexit 3\n")
    (tmp_path / "count").chmod(0o700)
    async with RawTestServer(queue, host="127.0.0.1") as service:
        body = {"jsonPath": "$.queue", "equals": 0}
        url = {"url": f"http://127.0.0.1:{service.port}/"}
        for wanted in (
            probe("http", url, {"status": [503], "body": body}),
            probe("http", url, {"body": body}),
            probe("command", {"command": ["count"]}),
        ):
            result = await run_probe_once("key", wanted, create_prober(wanted, ProbePolicy(plugin_dir=tmp_path)))
            assert (result.outcome, result.measured_value) == ("bad", 7.0), result


@pytest.mark.parametrize("scheme", ["", "Bearer "])
async def test_a_secret_that_the_service_repeats_is_told_to_nobody(tmp_path: Path, scheme: str) -> None:
    (tmp_path / "localhost").mkdir()
    (tmp_path / "localhost" / "token").write_text("Bearer abc\n")

    async def repeat(request: web.BaseRequest) -> web.Response:
        said = request.headers["Authorization"].removeprefix(scheme)
        return web.Response(text=f"you are {said}", headers={"X-You": said})

    async with https_server(repeat, tmp_path) as there:
        headers = {"Authorization": {"valueFrom": "token"}}
        for expect in ({"body": {"contains": "ok"}}, {"headers": {"x-you": ["ok"]}}):
            wanted = probe("http", {**there, "headers": headers}, expect)
            failure = await asked(wanted, ProbePolicy(secret_dir=tmp_path))
            assert isinstance(failure, TextNotFound | HeaderMismatch)
            assert "***" in repr(failure)
            assert "abc" not in repr(failure)


async def test_a_secret_of_the_peer_is_sent_to_its_host_only(tmp_path: Path) -> None:
    folder = tmp_path / "localhost"
    folder.mkdir()
    (folder / "token").write_text("Bearer abc\n")
    (folder / "two-lines").write_text("a\nHost: b")
    seen: list[str] = []

    async def answer(request: web.BaseRequest) -> web.Response:
        seen.append(request.headers.get("Authorization", ""))
        return web.Response()

    async with https_server(answer, tmp_path) as there:
        for host, name, failure in (
            ("localhost", "token", None),
            ("127.0.0.1", "token", SecretUnavailable("127.0.0.1", "token", "unreadable", os.strerror(errno.ENOENT))),
            ("localhost", "other", SecretUnavailable("localhost", "other", "unreadable", os.strerror(errno.ENOENT))),
            ("localhost", "two-lines", SecretUnavailable("localhost", "two-lines", "malformed")),
        ):
            url = there["url"].replace("localhost", host)
            parameters = {**there, "url": url, "headers": {"Authorization": {"valueFrom": name}}}
            assert await asked(probe("http", parameters), ProbePolicy(secret_dir=tmp_path)) == failure
        assert seen == ["Bearer abc"]
        assert await asked(probe("http", parameters)) == SecretUnavailable("localhost", "two-lines", "noDirectory")


def test_every_type_of_probe_is_registered() -> None:
    declared = {file.name for file in iter_modules(probes.__path__)} - {"base"}
    assert declared == set(probes.PROBES), "name it in ProbeName (raftchaos/model/probes/__init__.py)"
    of_main = {"traffic", "health"}
    assert declared - of_main == PROBERS.keys(), "name it in QUESTIONS (raftchaos/probes/runner.py)"
