"""Tests of probes against misbehaving local servers: each attempt ends in time and reports what it proves."""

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

from raftchaos.common import limits
from raftchaos.measurements.probe_failures import (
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
from raftchaos.probes import catalog
from raftchaos.probes.access.interface import ProbePolicy
from raftchaos.probes.http import service_client
from raftchaos.probes.http.service_client import ServiceClient
from raftchaos.probes.probers import file as file_prober
from raftchaos.probes.runtime import privileged_ops
from raftchaos.probes.runtime.ipc import ProbeResult
from raftchaos.probes.runtime.runner import PROBERS, ProbeRunner, create_prober, run_probe_once
from raftchaos.probes.spec.resolved import ResolvedProbe
from tests.support.network_guard import LINK_LOCAL_ADDRESS, LINK_LOCAL_HOST
from tests.support.services.https_services import https_server
from tests.support.waiting import until

Handler = Callable[[asyncio.StreamReader, asyncio.StreamWriter], Awaitable[None]]

DEFAULT_POLICY = ProbePolicy()


def probe(
    type_: str, parameters: dict[str, Any], expect: dict[str, Any] | None = None, **options: Any
) -> ResolvedProbe:
    return ResolvedProbe(type_, type_, parameters, expect or {}, **{"timeout_seconds": 20.0, **options})


async def failure_of(probe: ResolvedProbe, policy: ProbePolicy = DEFAULT_POLICY) -> ProbeFailure | None:
    result = await run_probe_once("key", probe, create_prober(probe, policy))
    return result.failure


@contextlib.asynccontextmanager
async def server(handler: Handler) -> AsyncIterator[str]:
    """Run a server that passes each request to the handler, and yield its address."""

    handler_tasks: list[asyncio.Task[Any] | None] = []

    async def serve(reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        handler_tasks.append(asyncio.current_task())
        with contextlib.suppress(OSError, asyncio.IncompleteReadError):
            await reader.readuntil(b"\r\n\r\n")
            await handler(reader, writer)
        writer.close()
        with contextlib.suppress(OSError):
            await writer.wait_closed()

    listener = await asyncio.start_server(serve, "127.0.0.1", 0)
    async with listener:
        yield f"127.0.0.1:{listener.sockets[0].getsockname()[1]}"
        await asyncio.gather(*filter(None, handler_tasks))


def respond_with(response: bytes) -> Handler:
    async def handler(_: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        writer.write(response)
        await writer.drain()

    return handler


async def silent(reader: asyncio.StreamReader, _: asyncio.StreamWriter) -> None:
    await reader.read()


@pytest.fixture
def closed() -> str:
    """An address that refuses connections."""
    with socket.create_server(("127.0.0.1", 0)) as listener:
        return f"127.0.0.1:{listener.getsockname()[1]}"


async def test_a_timeout_fails_a_service_probe_but_is_inconclusive_for_monitoring() -> None:
    async with server(silent) as address:
        url = {"url": f"http://{address}"}
        assert await failure_of(probe("http", url, timeout_seconds=0.3)) == ResponseTimeout(0.3)
        query = probe("prometheus", {**url, "query": "up"}, {"equals": 1}, timeout_seconds=0.3)
        assert await failure_of(query) == MeasurementTimeout(0.3, "monitoring")


async def test_a_connection_that_is_closed_right_after_accept_fails(monkeypatch: pytest.MonkeyPatch) -> None:
    """The proxy closes the connection that it accepted, whereas a service waits for a request or speaks first."""
    monkeypatch.setattr(service_client, "_EARLY_CLOSE_SECONDS", 20.0)

    async def hang_up(_: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        writer.close()

    async def greet(_: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        writer.write(b"220 ready")
        writer.close()

    for handler, expected in ((hang_up, ClosedAfterAccept()), (greet, None)):
        async with await asyncio.start_server(handler, "127.0.0.1", 0) as listener:
            address = f"127.0.0.1:{listener.sockets[0].getsockname()[1]}"
            assert await failure_of(probe("tcp", {"address": address})) == expected


async def test_watching_for_an_early_close_does_not_cause_a_timeout() -> None:
    with socket.create_server(("127.0.0.1", 0), backlog=1000) as listener:
        address = {"address": f"127.0.0.1:{listener.getsockname()[1]}"}
        async with asyncio.timeout(60):  # On a busy machine, some attempts may take longer.
            while await failure_of(probe("tcp", address, timeout_seconds=0.03)) is not None:
                pass


async def test_a_refused_connection(closed: str) -> None:
    url = {"url": f"http://{closed}"}
    assert await failure_of(probe("http", url)) == ConnectRefused()
    assert await failure_of(probe("tcp", {"address": closed})) == ConnectRefused()
    for resolved in (probe("prometheus", {**url, "query": "up"}), probe("alert", {**url, "names": ["a"]})):
        assert await failure_of(resolved) == MonitoringUnreachable(ConnectRefused())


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
        assert await failure_of(probe("http", url)) is None
        assert await failure_of(probe("http", url, {"body": {"jsonPath": "$.a"}})) == JsonBodyTooLarge(
            limits.MAX_PROBE_BODY_BYTES
        )
        failure = await failure_of(probe("prometheus", {**url, "query": "up"}, {"equals": 1}))
        assert failure == MonitoringResponseTooLarge(limits.MAX_PROBE_BODY_BYTES)
    assert sent < 100


async def test_a_slow_charset_does_not_block_other_probes() -> None:
    """Python would take minutes to decode this body with its declared charset."""
    body = b"-" + b"ab" * 500_000
    head = f"HTTP/1.1 200 OK\r\nContent-Type: text/plain; charset=punycode\r\nContent-Length: {len(body)}\r\n\r\n"
    async with server(respond_with(head.encode() + body)) as address, asyncio.timeout(60):
        resolved = probe("http", {"url": f"http://{address}"}, {"body": {"contains": "-abab"}})
        assert await failure_of(resolved) is None


@pytest.mark.parametrize("keep", [True, False])
async def test_a_connection_may_be_kept_for_the_next_attempt(keep: bool) -> None:
    client_addresses = []

    async def handle(request: web.BaseRequest) -> web.Response:
        client_addresses.append(request.transport.get_extra_info("peername"))  # type: ignore[union-attr]
        return web.Response()

    async with RawTestServer(handle, host="127.0.0.1") as service:
        resolved = probe("http", {"url": f"http://127.0.0.1:{service.port}/", "keepAlive": keep})
        prober = create_prober(resolved, DEFAULT_POLICY)
        assert [(await run_probe_once("key", resolved, prober)).outcome for _ in range(3)] == ["ok"] * 3
        await prober.close()
    assert len(set(client_addresses)) == (1 if keep else 3)


async def test_a_truncated_response_fails() -> None:
    async with server(respond_with(b"HTTP/1.1 200 OK\r\nContent-Length: 10\r\n\r\nhalf")) as address:
        failure = await failure_of(probe("http", {"url": f"http://{address}"}))
    assert failure == ConnectionBroken("ClientPayloadError")


async def test_a_redirect_is_not_followed() -> None:
    request_count = 0

    async def redirect_to_self(_: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        nonlocal request_count
        request_count += 1
        writer.write(b"HTTP/1.1 302 Found\r\nLocation: /\r\nContent-Length: 0\r\n\r\n")
        await writer.drain()

    async with server(redirect_to_self) as address:
        url = {"url": f"http://{address}"}
        assert await failure_of(probe("http", url)) == UnexpectedStatus(302, ("2xx",), redirect="/")
        assert await failure_of(probe("http", url, {"status": [200]})) == UnexpectedStatus(302, ("200",), redirect="/")
    assert request_count == 2


async def test_a_slow_response_fails_with_its_duration() -> None:
    async def slow(_: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        await asyncio.sleep(0.05)
        writer.write(b"HTTP/1.1 200 OK\r\nContent-Length: 0\r\n\r\n")
        await writer.drain()

    async with server(slow) as address:
        failure = await failure_of(probe("http", {"url": f"http://{address}"}, {"maxLatencyMs": 20}))
    assert isinstance(failure, SlowResponse)
    assert failure.elapsed_ms >= failure.limit_ms == 20


async def test_link_local_addresses_are_probed_only_if_the_operator_allows(monkeypatch: pytest.MonkeyPatch) -> None:
    """This holds for any name that resolves to such an address."""
    addresses = [(socket.AF_INET6, socket.SOCK_STREAM, 6, "", (LINK_LOCAL_HOST, 80, 0, 0))]
    monkeypatch.setattr(socket, "getaddrinfo", lambda *_, **__: addresses)
    connected_hosts = []

    def connect(_: socket.socket, address: tuple[str, int]) -> None:
        connected_hosts.append(address[0])
        raise ConnectionRefusedError(errno.ECONNREFUSED, "Connection refused")

    monkeypatch.setattr(socket.socket, "connect", connect)
    for address in (LINK_LOCAL_ADDRESS, "innocent.example:80"):
        for resolved in (probe("http", {"url": f"http://{address}"}), probe("tcp", {"address": address})):
            failure = await failure_of(resolved)
            assert isinstance(failure, AddressForbidden)
            assert "probe-link-local" in failure.reason
    assert not connected_hosts
    assert await failure_of(probe("tcp", {"address": "a:80"}), ProbePolicy(allow_link_local=True)) == ConnectRefused()
    assert connected_hosts == [LINK_LOCAL_HOST]


@pytest.mark.parametrize(
    ("error_number", "failure"),
    [
        (socket.EAI_NONAME, HostNotFound()),
        (socket.EAI_AGAIN, ResolverFailed("no")),
        (socket.EAI_FAIL, ResolverFailed("no")),
    ],
)
async def test_resolver_errors_are_classified(
    error_number: int, failure: ProbeFailure, monkeypatch: pytest.MonkeyPatch
) -> None:
    """A name server's response that the name does not exist is conclusive."""

    def getaddrinfo(*_: object, **__: object) -> None:
        raise socket.gaierror(error_number, "no")

    monkeypatch.setattr(socket, "getaddrinfo", getaddrinfo)
    for resolved in (probe("http", {"url": "http://shop.example"}), probe("tcp", {"address": "shop.example:80"})):
        assert await failure_of(resolved) == failure


async def test_a_hanging_lookup_is_inconclusive(monkeypatch: pytest.MonkeyPatch) -> None:
    release = threading.Event()
    monkeypatch.setattr(socket, "getaddrinfo", lambda *_, **__: release.wait(30) and [])
    resolved = probe("http", {"url": "http://shop.example"}, timeout_seconds=0.1)
    prober = create_prober(resolved, ProbePolicy())
    first = await run_probe_once("", resolved, prober)
    second = await run_probe_once("", resolved, prober)
    release.set()
    assert (first.outcome, first.failure) == ("unknown", MeasurementTimeout(0.1, "dns"))
    assert isinstance(second.failure, LocalNetworkError)
    assert "started by an earlier attempt" in second.failure.error


async def test_a_lack_of_file_descriptors_is_a_local_error(monkeypatch: pytest.MonkeyPatch, closed: str) -> None:
    def fail_with_emfile(*_: object) -> None:
        raise OSError(errno.EMFILE, "Too many open files")

    monkeypatch.setattr(ServiceClient, "_create_socket", fail_with_emfile)
    for resolved in (probe("http", {"url": f"http://{closed}"}), probe("tcp", {"address": closed})):
        assert await failure_of(resolved) == LocalNetworkError("Too many open files")


async def test_only_commands_that_the_operator_installed_are_run(tmp_path: Path) -> None:
    before = open_pipe_count()
    script = tmp_path / "check"
    script.write_text(
        '#!/bin/sh\necho "orders: $1"\nsleep "$2" & [ "$2" = 0 ] || { echo $! > $0.pid; wait; }\nexit 3\n'
    )
    script.chmod(0o755)
    policy = ProbePolicy(tmp_path)
    command = {"command": ["check", "7", "0"]}
    assert await failure_of(probe("command", command, {"exitCode": 3, "output": {"contains": "7"}}), policy) is None
    assert await failure_of(probe("command", command), policy) == UnexpectedExitCode(3, 0, "orders: 7")
    assert isinstance(await failure_of(probe("command", {"command": ["other"]}), policy), HelperFailed)
    failure = await failure_of(probe("command", command))
    assert isinstance(failure, HelperFailed)
    assert failure.error.startswith("this peer cannot run an experiment's commands")
    late = probe("command", {"command": ["check", "7", "1000"]}, timeout_seconds=2.0)
    assert await failure_of(late, policy) == ResponseTimeout(2)
    pid = int((tmp_path / "check.pid").read_text())
    await until(lambda: not psutil.pid_exists(pid) or psutil.Process(pid).status() == psutil.STATUS_ZOMBIE)
    await until(lambda: open_pipe_count() <= before)  # The pipes of finished commands are closed.


def open_pipe_count() -> int:
    """Return the number of pipes that this process has open."""
    count = 0
    for name in os.listdir("/proc/self/fd"):
        with contextlib.suppress(OSError):
            count += os.readlink(f"/proc/self/fd/{name}").startswith("pipe:")
    return count


async def test_files(public: Path) -> None:
    path = public / "state"
    parameters = {"path": str(path)}
    assert await failure_of(probe("file", parameters)) == FileMissing(str(path))
    assert await failure_of(probe("file", parameters, {"exists": False})) is None
    path.write_text("ready")
    assert await failure_of(probe("file", parameters, {"contains": "ready", "changedWithinSeconds": 100})) is None
    assert await failure_of(probe("file", parameters, {"exists": False})) == UnexpectedFile(str(path))
    assert await failure_of(probe("file", parameters, {"matches": "^no"})) == PatternNotMatched("ready", "^no")
    os.utime(path, (0, time.time() - 50))
    failure = await failure_of(probe("file", parameters, {"changedWithinSeconds": 10}))
    assert isinstance(failure, StaleFile)
    assert failure.age_seconds > failure.limit_seconds == 10
    os.utime(path, (0, time.time() + 3600))
    failure = await failure_of(probe("file", parameters, {"changedWithinSeconds": 10}))
    assert isinstance(failure, FileModifiedInFuture)
    for restricted_path in (path, public):  # The file is now a secret of the peer's user.
        mode = restricted_path.stat().st_mode
        restricted_path.chmod(0o750)
        failure = await failure_of(probe("file", parameters, {"contains": "ready"}))
        assert isinstance(failure, FileUnreadable)
        assert "world-readable" in failure.error
        restricted_path.chmod(mode)
    path.unlink()
    os.mkfifo(path)
    assert isinstance(await failure_of(probe("file", parameters, {"contains": "a"})), FileUnreadable)


async def test_a_hanging_local_operation_is_inconclusive(monkeypatch: pytest.MonkeyPatch, public: Path) -> None:
    release = threading.Event()
    blocking = (
        (privileged_ops, "count_processes"),
        (file_prober, "read_public_file"),
        (privileged_ops, "list_pods"),
        (privileged_ops, "read_secrets"),
    )
    for module, name in blocking:
        monkeypatch.setattr(module, name, lambda *_: release.wait())
    monkeypatch.setenv("KUBERNETES_SERVICE_HOST", "::1")
    failures = [
        await failure_of(probe(kind, parameters, timeout_seconds=0.1))
        for kind, parameters in (
            ("process", {"name": "nginx"}),
            ("file", {"path": str(public)}),
            ("kubernetes", {"selector": {"app": "web"}}),
            ("http", {"url": "https://127.0.0.1:1", "headers": {"Authorization": {"valueFrom": "token"}}}),
        )
    ]
    release.set()
    assert failures == [
        MeasurementTimeout(0.1, operation) for operation in ("processes", "file", "kubernetes", "secret")
    ]


async def test_processes() -> None:
    pytest_process = {"commandLine": "*pytest*"}
    assert await failure_of(probe("process", pytest_process)) is None
    assert await failure_of(probe("process", {"name": "no-such-program"})) == CountOutOfRange("processes", 0, minimum=1)
    failure = await failure_of(probe("process", pytest_process, {"atLeast": 0, "atMost": 0}))
    assert isinstance(failure, CountOutOfRange)
    assert failure.actual > failure.maximum == failure.minimum == 0


async def test_a_stopped_process_does_not_count_as_running() -> None:
    frozen = await asyncio.create_subprocess_exec("sleep", "3210")
    try:
        process_probe = probe("process", {"commandLine": "sleep 3210"})
        assert await failure_of(process_probe) is None
        frozen.send_signal(signal.SIGSTOP)
        await until(lambda: psutil.Process(frozen.pid).status() == psutil.STATUS_STOPPED)
        assert await failure_of(process_probe) == CountOutOfRange("processes", 0, minimum=1)
    finally:
        frozen.kill()
        await frozen.wait()


async def test_probes_of_a_newer_release_are_unknown() -> None:
    for resolved in (probe("dream", {}), probe("file", {}), probe("http", {"url": "http://a"}, {"status": "fine"})):
        assert await failure_of(resolved) == UnsupportedProbe()


async def test_each_probe_runs_at_once_and_never_concurrently_with_itself(tmp_path: Path) -> None:
    """A probe that stays assigned keeps its schedule, and a removed probe stops running."""
    open_now = peak_open = 0
    results: list[ProbeResult] = []

    async def slow(_: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        nonlocal open_now, peak_open
        open_now += 1
        peak_open = max(peak_open, open_now)
        await asyncio.sleep(0.02)
        open_now -= 1
        writer.write(b"HTTP/1.1 200 OK\r\nContent-Length: 0\r\n\r\n")
        await writer.drain()

    def count(key: str) -> int:
        return sum(result.key == key for result in results)

    async with server(slow) as address:
        runner = ProbeRunner(ProbePolicy(), results.append)
        quick = probe("http", {"url": f"http://{address}"}, interval_seconds=0.001)
        rare = probe("file", {"path": str(tmp_path)}, interval_seconds=3600)
        runner.set_probes({"quick": quick, "rare": rare})
        await until(lambda: count("quick") > 3)
        runner.set_probes({"rare": rare, "new": rare})
        await until(lambda: count("new"))
        results.clear()
        await asyncio.sleep(0.1)
        runner.set_probes({})
    assert peak_open == 1
    assert not results


async def test_a_command_can_tell_whether_it_is_called_again(tmp_path: Path) -> None:
    (tmp_path / "mark").write_text("#!/bin/sh\necho $RAFTCHAOS_ID\n")
    (tmp_path / "mark").chmod(0o700)
    hook = probe("command", {"command": ["mark"]}, {"output": {"contains": "task/start/0"}})
    result = await run_probe_once("task/start/0", hook, create_prober(hook, ProbePolicy(plugin_dir=tmp_path)))
    assert result.outcome == "ok", result


async def test_the_measured_value_is_reported_even_if_the_probe_fails(tmp_path: Path) -> None:
    async def queue(_: web.BaseRequest) -> web.Response:
        return web.Response(status=503, text='{"queue": 7}')

    (tmp_path / "count").write_text("#!/bin/sh\necho 7\nexit 3\n")
    (tmp_path / "count").chmod(0o700)
    async with RawTestServer(queue, host="127.0.0.1") as service:
        body = {"jsonPath": "$.queue", "equals": 0}
        url = {"url": f"http://127.0.0.1:{service.port}/"}
        for resolved in (
            probe("http", url, {"status": [503], "body": body}),
            probe("http", url, {"body": body}),
            probe("command", {"command": ["count"]}),
        ):
            result = await run_probe_once("key", resolved, create_prober(resolved, ProbePolicy(plugin_dir=tmp_path)))
            assert (result.outcome, result.measured_value) == ("bad", 7.0), result


@pytest.mark.parametrize("scheme", ["", "Bearer "])
async def test_a_secret_that_the_service_echoes_is_redacted(tmp_path: Path, scheme: str) -> None:
    (tmp_path / "localhost").mkdir()
    (tmp_path / "localhost" / "token").write_text("Bearer abc\n")

    async def repeat(request: web.BaseRequest) -> web.Response:
        secret = request.headers["Authorization"].removeprefix(scheme)
        return web.Response(text=f"you are {secret}", headers={"X-You": secret})

    async with https_server(repeat, tmp_path) as https_parameters:
        headers = {"Authorization": {"valueFrom": "token"}}
        for expect in ({"body": {"contains": "ok"}}, {"headers": {"x-you": ["ok"]}}):
            resolved = probe("http", {**https_parameters, "headers": headers}, expect)
            failure = await failure_of(resolved, ProbePolicy(secret_dir=tmp_path))
            assert isinstance(failure, TextNotFound | HeaderMismatch)
            assert "***" in repr(failure)
            assert "abc" not in repr(failure)


async def test_a_secret_of_the_peer_is_sent_to_its_host_only(tmp_path: Path) -> None:
    folder = tmp_path / "localhost"
    folder.mkdir()
    (folder / "token").write_text("Bearer abc\n")
    (folder / "two-lines").write_text("a\nHost: b")
    authorizations: list[str] = []

    async def handle(request: web.BaseRequest) -> web.Response:
        authorizations.append(request.headers.get("Authorization", ""))
        return web.Response()

    async with https_server(handle, tmp_path) as https_parameters:
        for host, name, failure in (
            ("localhost", "token", None),
            ("127.0.0.1", "token", SecretUnavailable("127.0.0.1", "token", "unreadable", os.strerror(errno.ENOENT))),
            ("localhost", "other", SecretUnavailable("localhost", "other", "unreadable", os.strerror(errno.ENOENT))),
            ("localhost", "two-lines", SecretUnavailable("localhost", "two-lines", "malformed")),
        ):
            url = https_parameters["url"].replace("localhost", host)
            parameters = {**https_parameters, "url": url, "headers": {"Authorization": {"valueFrom": name}}}
            assert await failure_of(probe("http", parameters), ProbePolicy(secret_dir=tmp_path)) == failure
        assert authorizations == ["Bearer abc"]
        assert await failure_of(probe("http", parameters)) == SecretUnavailable("localhost", "two-lines", "noDirectory")


def test_every_type_of_probe_is_registered() -> None:
    declared = {file.name for file in iter_modules(catalog.__path__)} - {"base", "http_requests"}
    assert declared == set(catalog.PROBES), "name it in ProbeName (raftchaos/probes/catalog/__init__.py)"
    in_main_process = {"service", "traffic", "health"}
    assert declared - in_main_process == PROBERS.keys()
